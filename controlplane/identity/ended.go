package identity

import (
	"cmp"
	"crypto"
	"crypto/ecdsa"
	"crypto/rand"
	"crypto/x509"
	"errors"
	"fmt"
	"time"
)

// No TLS handshake accepts a certificate that has ended. Its host can only use its key to endorse a request for a new one.

// endorsed returns the message that is signed. No signature of TLS begins like it.
func endorsed(csr []byte) []byte {
	return append([]byte("tarn: renew an ended certificate\x00"), csr...)
}

// Endorse returns the current certificate as DER, and its key's signature of a signing request.
func (m *Material) Endorse(csr []byte) (certDER, signature []byte, err error) {
	cert := m.current().cert
	key, ok := cert.PrivateKey.(*ecdsa.PrivateKey)
	if !ok {
		return nil, nil, errors.New("endorse request: the key is no ECDSA key")
	}
	signature, err = crypto.SignMessage(key, rand.Reader, endorsed(csr), crypto.SHA256)
	return cert.Leaf.Raw, signature, err
}

// Endorser checks the results of Endorse, but not the certificate's dates. It returns its identity and its end.
func (ca *CA) Endorser(csr, certDER, signature []byte) (Identity, time.Time, error) {
	cert, err := x509.ParseCertificate(certDER)
	if err == nil {
		err = cmp.Or(cert.CheckSignatureFrom(ca.cert), cert.CheckSignature(x509.ECDSAWithSHA256, endorsed(csr), signature))
	}
	if err != nil {
		return Identity{}, time.Time{}, fmt.Errorf("%w: %w", ErrIdentity, err)
	}
	id, err := FromCertificate(cert)
	return id, cert.NotAfter, err
}
