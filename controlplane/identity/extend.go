package identity

import (
	"bytes"
	"crypto/x509"
	"fmt"
	"math/big"
	"time"
)

// Extended returns the authority with ten more years, or itself if it has more than ten left. Key
// and name stay, so certificates of before stay good. Every holder of the key gets the same bytes,
// which tokens pin.
func (ca *CA) Extended() (*CA, error) {
	if time.Until(ca.cert.NotAfter) > caLifetime {
		return ca, nil
	}
	next := *ca.cert
	next.SerialNumber, next.NotAfter = new(big.Int).Add(next.SerialNumber, big.NewInt(1)), next.NotAfter.Add(caLifetime)
	der, err := x509.CreateCertificate(nil, &next, &next, ca.key.Public(), ca.key) // no randomness: RFC 6979
	if err != nil {
		return nil, fmt.Errorf("sign authority certificate: %w", err)
	}
	return parseCA(der, ca.key)
}

// AuthorityEnd returns when the certificate of an authority ends.
func AuthorityEnd(caPEM []byte) (time.Time, error) {
	cert, err := parseCertPEM(caPEM)
	if err != nil {
		return time.Time{}, err
	}
	return cert.NotAfter, nil
}

// longer returns offered if that is the same authority as own with a later end, and else own.
func longer(own, offered []byte) []byte {
	old, err := parseCertPEM(own)
	if err != nil {
		return own
	}
	next, err := parseCertPEM(offered)
	if err != nil || !next.IsCA || !next.NotAfter.After(old.NotAfter) || next.CheckSignatureFrom(old) != nil ||
		!bytes.Equal(next.RawSubject, old.RawSubject) || !bytes.Equal(next.RawSubjectPublicKeyInfo, old.RawSubjectPublicKeyInfo) {
		return own
	}
	return encodeCert(next.Raw)
}
