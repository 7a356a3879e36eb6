package identity

import (
	"crypto/rand"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"encoding/base64"
	"encoding/hex"
	"errors"
	"fmt"
	"strings"
	"time"
)

const (
	tokenPrefix = "tarn1"  // join token, valid for one use
	userPrefix  = "tarnu1" // user token, valid until it expires or is revoked
	secretBytes = 32
)

// ErrToken is wrapped by every refusal of a join token. It does not distinguish a wrong secret from an
// expired or a used one.
var ErrToken = errors.New("join token refused")

// Token lets a node without a certificate join once, or authenticates a user. Its printed form is
// <prefix>.<cluster>.<authority hash>.<secret>. The prefix is tarn1 for a join token and tarnu1 for a
// user token, so that the two cannot be confused.
type Token struct {
	prefix  string
	Cluster string
	CAHash  string // 64 hex digits, see CAHash
	secret  [secretBytes]byte
}

// TokenRecord is the cluster's stored record of a token. It does not contain the secret.
type TokenRecord struct {
	Hash    string // SHA-256 of the printed token, 64 hex digits
	Role    Role   // the only role it can be exchanged for
	Expires time.Time
}

// NewToken generates a 256-bit secret for a joining node of the given role and returns the token to
// print and the record to store. It is valid for ttl from now. The store makes it single-use by
// deleting the record.
func NewToken(cluster, caHash string, role Role, now time.Time, ttl time.Duration) (Token, TokenRecord, error) {
	if !ValidCluster(cluster) || !validHash(caHash) || !role.Valid() || ttl <= 0 {
		return Token{}, TokenRecord{}, fmt.Errorf("%w: cluster %q, role %q, lifetime %s", ErrToken, cluster, role, ttl)
	}
	t, err := generateToken(tokenPrefix, cluster, caHash)
	if err != nil {
		return Token{}, TokenRecord{}, err
	}
	return t, TokenRecord{Hash: t.Hash(), Role: role, Expires: now.Add(ttl)}, nil
}

// NewUserToken generates a token with a 256-bit secret for a user. The cluster stores only its hash.
func NewUserToken(cluster, caHash string) (Token, error) {
	if !ValidCluster(cluster) || !validHash(caHash) {
		return Token{}, fmt.Errorf("%w: cluster %q", ErrToken, cluster)
	}
	return generateToken(userPrefix, cluster, caHash)
}

func generateToken(prefix, cluster, caHash string) (Token, error) {
	t := Token{prefix: prefix, Cluster: cluster, CAHash: caHash}
	if _, err := rand.Read(t.secret[:]); err != nil {
		return Token{}, fmt.Errorf("draw token secret: %w", err)
	}
	return t, nil
}

// Reveal returns the printed form, secret included.
func (t Token) Reveal() string {
	secret := base64.RawURLEncoding.EncodeToString(t.secret[:])
	return strings.Join([]string{t.prefix, t.Cluster, t.CAHash, secret}, ".")
}

// String hides the secret, so that a token in a log line or a panic is harmless.
func (t Token) String() string {
	return strings.Join([]string{t.prefix, t.Cluster, t.CAHash, "[redacted]"}, ".")
}

// GoString hides the secret from %#v.
func (t Token) GoString() string { return t.String() }

// Hash returns the key under which the cluster stores the token.
func (t Token) Hash() string {
	sum := sha256.Sum256([]byte(t.Reveal()))
	return hex.EncodeToString(sum[:])
}

// ParseToken reads a printed join token.
func ParseToken(text string) (Token, error) { return parseToken(tokenPrefix, text) }

// ParseUserToken reads a printed user token.
func ParseUserToken(text string) (Token, error) { return parseToken(userPrefix, text) }

// parseToken parses a printed token. It cuts the fields from both ends, because a cluster name may
// contain dots.
func parseToken(prefix, text string) (Token, error) {
	rest, ok := strings.CutPrefix(text, prefix+".")
	if !ok {
		return Token{}, fmt.Errorf("%w: want %s.<cluster>.<hash>.<secret>", ErrToken, prefix)
	}
	rest, secret, ok1 := cutLast(rest)
	cluster, caHash, ok2 := cutLast(rest)
	if !ok1 || !ok2 || !ValidCluster(cluster) || !validHash(caHash) {
		return Token{}, fmt.Errorf("%w: malformed cluster or authority hash", ErrToken)
	}
	t := Token{prefix: prefix, Cluster: cluster, CAHash: caHash}
	raw, err := base64.RawURLEncoding.Strict().DecodeString(secret)
	if err != nil || copy(t.secret[:], raw) != secretBytes || len(raw) != secretBytes {
		return Token{}, fmt.Errorf("%w: malformed secret", ErrToken)
	}
	return t, nil
}

func cutLast(s string) (before, after string, ok bool) {
	i := strings.LastIndexByte(s, '.')
	if i < 0 {
		return s, "", false
	}
	return s[:i], s[i+1:], true
}

func validHash(h string) bool {
	raw, err := hex.DecodeString(h)
	return err == nil && len(raw) == sha256.Size && strings.ToLower(h) == h
}

// ClientConfig returns the TLS configuration for a caller that has only this token. It accepts only a
// control-plane node whose chain ends in the authority that the token pins.
func (t Token) ClientConfig() *tls.Config {
	return &tls.Config{
		MinVersion: tls.VersionTLS13,
		// This turns off only the default check: VerifyConnection pins the authority.
		InsecureSkipVerify: true,
		VerifyConnection: func(cs tls.ConnectionState) error {
			roots, err := t.pinnedRoots(cs.PeerCertificates)
			if err != nil {
				return err
			}
			if err := verifyServer(cs, roots); err != nil {
				return err
			}
			return checkPeer(cs, t.Cluster, []Role{RoleControl})
		},
	}
}

func (t Token) pinnedRoots(chain []*x509.Certificate) (*x509.CertPool, error) {
	for _, cert := range chain {
		if cert.IsCA && hashDER(cert.Raw) == t.CAHash {
			pool := x509.NewCertPool()
			pool.AddCert(cert)
			return pool, nil
		}
	}
	return nil, fmt.Errorf("%w: server's authority is not the one the token names", ErrIdentity)
}

// CheckCA returns an error unless caPEM, received from the join method, is the pinned authority.
func (t Token) CheckCA(caPEM []byte) error {
	got, err := CAHash(caPEM)
	if err != nil {
		return err
	}
	if got != t.CAHash {
		return fmt.Errorf("%w: authority is not the one the token names", ErrIdentity)
	}
	return nil
}
