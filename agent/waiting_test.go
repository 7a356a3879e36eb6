package agent

import (
	"testing"

	"tarn/agent/export"
	tarnv1 "tarn/proto/tarn/v1"
)

func TestClientsWaitOnlyForAnExportThatMayReturn(t *testing.T) {
	const fsid = "share"
	rules := []*tarnv1.ExportRule{{}}
	for name, c := range map[string]struct {
		role    tarnv1.Role
		exports *tarnv1.Exports
		waits   bool
	}{
		"active":                {tarnv1.Role_ROLE_ACTIVE, &tarnv1.Exports{Fsid: fsid, Rules: rules}, true},
		"readable copy":         {tarnv1.Role_ROLE_SECONDARY, &tarnv1.Exports{Fsid: fsid, Rules: rules}, true},
		"fenced":                {tarnv1.Role_ROLE_FENCED, &tarnv1.Exports{Fsid: fsid}, true},
		"without its last rule": {tarnv1.Role_ROLE_ACTIVE, &tarnv1.Exports{Fsid: fsid}, false},
		"copy without exports":  {tarnv1.Role_ROLE_SECONDARY, nil, false},
		"deleted":               {tarnv1.Role_ROLE_DELETING, &tarnv1.Exports{Fsid: fsid, Rules: rules}, false},
		"another share":         {tarnv1.Role_ROLE_ACTIVE, &tarnv1.Exports{Fsid: "other", Rules: rules}, false},
	} {
		as := &tarnv1.Assignment{Role: c.role, Exports: c.exports}
		if waits := servesAgain((Config{}), as, export.Export{FSID: fsid, Waits: true}); waits != c.waits {
			t.Errorf("%s: its clients wait: %v", name, waits)
		}
	}
}
