package extraspec

import "testing"

func TestWithHistory(t *testing.T) {
	for name, c := range map[string]struct {
		specs        map[string]string
		keep, revert string
	}{
		"no copy":      {map[string]string{}, DefaultKeep, "true"},
		"readable":     {map[string]string{ReplicationTypeKey: "readable"}, DefaultKeep, "true"},
		"own":          {map[string]string{KeepKey: KeepNone, RevertKey: "false"}, KeepNone, "false"},
		"no snapshots": {map[string]string{SnapshotsKey: "False"}, DefaultKeep, ""},
		"writable":     {map[string]string{ReplicationTypeKey: "writable"}, "", ""},
		"backup":       {map[string]string{ReplicationTypeKey: "dr", BackupKey: "on"}, DefaultKeep, ""},
	} {
		c.specs[ServersKey] = "false"
		got := WithHistory(c.specs)
		if _, bad := parse(got); len(bad) > 0 || got[KeepKey] != c.keep || got[RevertKey] != c.revert {
			t.Errorf("%s: %v, with the violations %v", name, got, bad)
		}
	}
}
