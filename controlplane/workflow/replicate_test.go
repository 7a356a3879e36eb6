package workflow

import (
	"strings"
	"testing"

	"tarn/internal/extraspec"
	tarnv1 "tarn/proto/tarn/v1"
)

// A repeated command shows no plan, so the consent to remove a copy's snapshots must not pass to another policy.
func TestResumeKeepsConsentOnlyForThePlannedPolicies(t *testing.T) {
	wanted := &tarnv1.WantedCopy{ToHost: "two#tank", Copy: "tank/backup", Keep: "30d:1d", KeepCopy: "90d:1d", PruneEarlier: true}
	for _, c := range []struct {
		keep, keepCopy, ofShare string
		prunes                  bool
	}{
		{"", "", "30d:1d", true},
		{"30d:1d", "90d:1d", "30d:1d", true},
		{"", "1d:1h", "30d:1d", false},
		{"1d:1h", "", "30d:1d", false},
		{"", "", "1d:1h", false},
	} {
		r := &replication{req: &tarnv1.ReplicateDatasetRequest{Keep: c.keep, KeepCopy: c.keepCopy}, to: &tarnv1.Host{Name: "two"}}
		r.resume(&tarnv1.Share{WantedCopy: wanted, ExtraSpecs: map[string]string{extraspec.KeepKey: c.ofShare}})
		if r.req.GetPruneEarlier() != c.prunes || r.req.GetCopy() != "tank/backup" || r.pool != "tank" {
			t.Errorf("%+v: %v on pool %s", c, r.req, r.pool)
		}
	}
}

func TestLackOfRoomShowsTheDifference(t *testing.T) {
	pool, empty := &tarnv1.Pool{TotalCapacityGib: 1, FreeCapacityGib: 0.96}, &tarnv1.ManageFinding{SizeGib: 1, UsedBytes: 96 << 10}
	text := lackOfRoom(pool, empty)
	if hasRoom(pool, empty) || !strings.Contains(text, "983.0 MiB free, and needs 1 GiB") || !strings.Contains(text, "96.0 KiB of data") {
		t.Error(text)
	}
}
