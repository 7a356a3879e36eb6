package identity

import (
	"errors"
	"os"
	"path/filepath"
	"testing"
	"time"
)

func TestLimitsUnderBothNames(t *testing.T) {
	if l := AdminLimits(); l.Strangers != 128 || l.StrangersPerHost != 32 {
		t.Errorf("the former names of a preset read %d and %d", l.Strangers, l.StrangersPerHost)
	}
	former, current, reset := GossipLimits(), GossipLimits(), GossipLimits()
	former.Strangers, current.Anonymous, reset.StrangersPerHost = 7, 9, 0
	for name, c := range map[string]struct {
		limits       Limits
		all, perHost int
	}{
		"former names":                       {Limits{Strangers: 8, StrangersPerHost: 5}, 8, 5},
		"current names":                      {Limits{Anonymous: 8, AnonymousPerHost: 5}, 8, 5},
		"preset":                             {GossipLimits(), 512, 64},
		"preset changed by the former name":  {former, 7, 64},
		"preset changed by the current name": {current, 9, 64},
		"preset reset to the default":        {reset, 512, 256},
	} {
		if got := NewAdmission(c.limits).limits; got.Anonymous != c.all || got.AnonymousPerHost != c.perHost {
			t.Errorf("%s: limits are %d and %d, want %d and %d", name, got.Anonymous, got.AnonymousPerHost, c.all, c.perHost)
		}
	}
}

func TestMaterialErr(t *testing.T) {
	m := material(t, newTestCA(t, "prod"), node(RoleAgent))
	if err := m.Err(); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(filepath.Join(m.dir, CertFile), []byte("damaged"), 0o600); err != nil {
		t.Fatal(err)
	}
	if m.Err() == nil {
		t.Error("a damaged certificate is not reported")
	}
}

func TestTokenRecordVerify(t *testing.T) {
	ca := newTestCA(t, "prod")
	token, record := newTestToken(t, ca)
	other, _ := newTestToken(t, ca)
	inTime := record.Expires.Add(-time.Second)
	if err := record.Verify(token, record.Role, inTime); err != nil {
		t.Error(err)
	}
	for name, err := range map[string]error{
		"another token": record.Verify(other, record.Role, inTime),
		"another role":  record.Verify(token, RoleOperator, inTime),
		"expired":       record.Verify(token, record.Role, record.Expires),
	} {
		if !errors.Is(err, ErrToken) {
			t.Errorf("%s: %v", name, err)
		}
	}
}
