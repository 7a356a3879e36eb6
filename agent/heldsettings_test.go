package agent

import (
	"log/slog"
	"strings"
	"testing"

	"tarn/agent/conf"
	"tarn/internal/loop"
	tarnv1 "tarn/proto/tarn/v1"
)

// heldBy opens the settings of a host that is configured by cfg.
func heldBy(t *testing.T, cfg Config) *heldSettings {
	t.Helper()
	h, err := openHeld(&cfg, loop.NewSignal())
	if err != nil {
		t.Fatal(err)
	}
	return h
}

func TestSettingsWaitForReplicasToLeave(t *testing.T) {
	cfg := Config{Name: "h1", AvailabilityZone: "az1", Pools: []conf.PoolConfig{{Name: "tank", ReplicationDomain: "d"}}}.Defaults()
	cfg.DataDir, cfg.Logger = t.TempDir(), slog.New(slog.DiscardHandler)
	before := heldBy(t, cfg)
	before.registered(&tarnv1.Host{
		Name: "h1", Backend: "dir", AvailabilityZone: "az1", Pools: []*tarnv1.Pool{{Name: "tank", ReplicationDomain: "d"}},
	})
	next := cfg
	next.Base, next.AvailabilityZone = "other", "az2"
	if waiting := next.Waiting(); len(waiting) != 0 {
		t.Errorf("without replicas wait %q", waiting)
	}
	if h := heldBy(t, next); h.base != "other" || h.waits != nil {
		t.Errorf("without replicas the base stays %q", h.base)
	}

	before.assigned(1)
	if waiting := strings.Join(next.Waiting(), "\n"); strings.Count(waiting, "not in force") != 2 || !strings.Contains(waiting, `base "other"`) || !strings.Contains(waiting, `availability_zone "az2"`) {
		t.Errorf("with a replica wait %q", waiting)
	}
	if waiting := cfg.Waiting(); len(waiting) != 0 {
		t.Errorf("nothing has changed, and %q wait", waiting)
	}
	after := heldBy(t, next)
	if after.base != "tarn" || after.waits.GetConfigured() != "other" {
		t.Errorf("with a replica the base becomes %q, held is %v", after.base, after.waits)
	}

	after.registered(&tarnv1.Host{Name: "h1", HeldSettings: []*tarnv1.HeldSetting{after.waits}})
	after.assigned(1)
	if len(after.again) != 0 {
		t.Error("the host registers anew though nothing has left it")
	}
	after.assigned(0)
	if len(after.again) != 1 {
		t.Error("the last replica left, and the host does not ask for its new settings")
	}
}
