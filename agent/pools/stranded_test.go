package pools

import (
	"log/slog"
	"path"
	"testing"

	"tarn/agent/inventory"
	"tarn/agent/naming"
	"tarn/zfs/memzfs"
)

// oneReplica is a host with one assigned replica, or none.
type oneReplica string

func (oneReplica) Datasets() map[string]bool { return nil }

func (id oneReplica) Tended(dataset string) bool { return path.Base(dataset) == string(id) }

func (oneReplica) Revision() uint64 { return 1 }

func TestMemberIsStrandedOnlyWhenBothReplicasHaveLeft(t *testing.T) {
	const parent = "tank/tarn/.divergent/parent-1"
	for assigned, stranded := range map[oneReplica]bool{"parent": false, "member": false, "": true} {
		fs := memzfs.New(1, "tank")
		for _, d := range [][3]string{{parent, "parent", inventory.RoleDivergent}, {parent + "/m", "member", inventory.RoleReplica}} {
			marks := inventory.Marks{Share: d[1], Replica: d[1], Role: d[2], Epoch: 1}.Properties()
			if d[0] == parent {
				marks[naming.MarkFormer] = "tank/a"
			}
			if err := fs.Create(t.Context(), d[0], marks, true); err != nil {
				t.Fatal(err)
			}
		}
		o := &Orphans{
			Storage: fs, Exports: &removals{}, Pools: map[string]*inventory.Pool{"tank": inventory.New(fs, "tank/tarn")},
			Replicas: assigned, Log: slog.New(slog.DiscardHandler),
		}
		if err := o.Sweep(t.Context()); err != nil {
			t.Fatal(err)
		}
		list, err := fs.Datasets(t.Context(), path.Dir(parent))
		listed := false
		for _, d := range list {
			listed = listed || path.Dir(d.Name) == path.Dir(parent) && inventory.CopyOf(d).GetFormerDataset() == "tank/a/m"
		}
		if err != nil || listed != stranded {
			t.Errorf("with the replica %q, the member is a divergent copy: %v, %v", assigned, listed, err)
		}
	}
}

func TestDatasetWhoseReplicaLeftBeforeItWasMarkedIsListed(t *testing.T) {
	for assigned, stranded := range map[oneReplica]bool{"r": false, "": true} {
		fs, marks := memzfs.New(1, "tank"), inventory.Marks{Share: "s", Replica: "r", Role: inventory.RolePrimary, Epoch: 1}.Properties()
		marks[naming.MarkFormer] = "tank/a"
		if err := fs.Create(t.Context(), "tank/tarn/.divergent/r-1", marks, true); err != nil {
			t.Fatal(err)
		}
		o := &Orphans{
			Storage: fs, Exports: &removals{}, Pools: map[string]*inventory.Pool{"tank": inventory.New(fs, "tank/tarn")},
			Replicas: assigned, Log: slog.New(slog.DiscardHandler),
		}
		err := o.Sweep(t.Context())
		if listed := len(o.Divergent()) == 1 && o.Divergent()[0].GetFormerDataset() == "tank/a"; err != nil || listed != stranded {
			t.Errorf("with the replica %q, the divergent copies are %v: %v", assigned, o.Divergent(), err)
		}
	}
}
