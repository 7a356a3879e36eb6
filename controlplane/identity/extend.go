package identity

import (
	"bytes"
	"crypto/x509"
	"fmt"
	"math/big"
	"time"
)

// Extended returns the authority with its validity extended by ten years, or ca itself if more than
// ten years are left. The key and name do not change, so existing certificates stay valid. The result
// is deterministic: every holder of the key gets the same certificate, whose hash tokens pin.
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

// AuthorityEnd returns the time at which an authority's certificate expires.
func AuthorityEnd(caPEM []byte) (time.Time, error) {
	cert, err := parseCertPEM(caPEM)
	if err != nil {
		return time.Time{}, err
	}
	return cert.NotAfter, nil
}

// longerLivedCA returns offered if it is a certificate of the same authority as own and expires later.
// Otherwise it returns own.
func longerLivedCA(own, offered []byte) []byte {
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
