package identity

import (
	"bytes"
	"context"
	"crypto/x509"
	"testing"
	"testing/synctest"
	"time"
)

func TestExtendedAuthorityReachesTheNodes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRenewing(t, time.Hour)
		extend := func(ca *CA) *CA {
			next, err := ca.Extended()
			if err != nil {
				t.Fatal(err)
			}
			return next
		}
		old, trusted := r.ca, r.material.current().pool
		r.ca = extend(old)
		if r.ca.Hash() == old.Hash() || extend(old).Hash() != r.ca.Hash() || extend(r.ca).Hash() != r.ca.Hash() {
			t.Error("two nodes, or two runs, do not end with one new certificate")
		}
		renewer := r.renewer(t)
		for i, c := range []struct{ offered, kept *CA }{{extend(newRenewing(t, 0).ca), old}, {r.ca, r.ca}, {old, r.ca}} {
			renewer.cfg.Sign = func(ctx context.Context, csr []byte) ([]byte, error) {
				cert, err := r.sign(ctx, csr)
				return append(cert, c.offered.CertPEM()...), err
			}
			err := renewer.renew(t.Context())
			if time.Sleep(time.Minute); err != nil || !bytes.Equal(r.material.CAPEM(), c.kept.CertPEM()) {
				t.Errorf("offer %d: the wrong authority is kept: %v", i, err)
			}
		}
		if _, err := r.material.current().cert.Leaf.Verify(x509.VerifyOptions{Roots: trusted}); err != nil {
			t.Errorf("a node that has not renewed yet: %v", err)
		}
	})
}
