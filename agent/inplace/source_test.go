package inplace

import (
	"fmt"
	"strings"
	"testing"

	"tarn/internal/mounts"
)

func TestTheTopOfABootPoolIsNoSource(t *testing.T) {
	for _, c := range []struct{ boot, pool, refusal string }{
		{"bpool/BOOT/ubuntu", "bpool", "back up bpool/BOOT instead"},
		{"bpool", "bpool", "move /boot"},
		{"bpool/BOOT/ubuntu", "rpool", ""},
		{"rpool/boot", "rpool", ""},
	} {
		table := mounts.Table{{ID: "2", Parent: "1", Dir: "/", Type: "zfs", Source: "rpool/ROOT/os"}, {ID: "3", Parent: "2", Dir: "/boot", Type: "zfs", Source: c.boot}}
		if err := checkBootPool(table, c.pool); (err == nil) != (c.refusal == "") || !strings.Contains(fmt.Sprint(err), c.refusal) {
			t.Errorf("%s with /boot on %s: %v, want %q", c.pool, c.boot, err, c.refusal)
		}
	}
}

// After a restore of the control plane the records of the copy have a tree that the cluster does not know.
func TestTheCopyOfALostBackupIsTakenInAgain(t *testing.T) {
	cfg, dir := host(t)
	s, err := Open(cfg)
	must(t, err, Allow(cfg.Dir, "tank/tree", dir+"/tree", true))
	for _, tree := range []string{"lost", "new"} {
		for i, name := range []string{"tank/tree", "tank/tree/leaf"} {
			must(t, s.Claim(t.Context(), Place{Replica: fmt.Sprint(tree, i), Dataset: name, Tree: tree, Kind: Inert}))
		}
	}
	if leaf, _ := s.Of("tank/tree/leaf"); leaf.Tree != "new" || len(s.records()) != 2 {
		t.Errorf("the records are %v", s.records())
	}
	if s.Check(t.Context(), Place{Replica: "other", Dataset: "tank/tree/inside", Tree: "other", Kind: Inert}) == nil {
		t.Error("another backup is granted a place inside the copy")
	}
}
