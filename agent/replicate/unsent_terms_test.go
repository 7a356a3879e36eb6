package replicate

import (
	"context"
	"errors"
	"testing"

	"tarn/agent/datasethome"
	"tarn/agent/inventory"
	"tarn/agent/naming"
	"tarn/agent/retention"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/zfs"
)

func TestUnsent(t *testing.T) {
	const base = 1
	owner, copied := inventory.Marks{Role: inventory.RolePrimary, Epoch: 3}, inventory.Marks{Role: inventory.RoleReplica, Epoch: 3}
	ownedBy := func(id string, base uint64) func(*state) {
		return func(s *state) { s.a.Lineage = []*tarnv1.LineageEntry{{Epoch: 3, OwnerReplicaId: id, BaseGuid: base}} }
	}
	// formerOwner has received nothing since its last snapshot.
	formerOwner := func(s *state) { s.f.received = retention.Periods{{From: 5, To: 9}} }
	for name, c := range map[string]struct {
		marks   inventory.Marks
		changes []func(*state)
		want    bool
	}{
		"the owner":                          {owner, []func(*state){ownedBy("r", base)}, false},
		"the owner of a deleted share":       {owner, nil, false},
		"the owner of an earlier epoch":      {inventory.Marks{Role: inventory.RolePrimary, Epoch: 2}, nil, true},
		"the owner of a voided epoch":        {owner, []func(*state){ownedBy("other", base)}, true},
		"the same, deleted by force":         {owner, []func(*state){ownedBy("other", base), func(s *state) { s.a.KeepUnsent = false }}, false},
		"a copy":                             {copied, []func(*state){ownedBy("other", 9)}, false},
		"a copy above an orphan":             {copied, []func(*state){func(s *state) { s.orphanBelow = true }}, true},
		"a copy without a record of periods": {copied, []func(*state){ownedBy("other", 9), func(s *state) { s.f.received = nil }}, false},
		"a demoted owner without one":        {inventory.Marks{Role: inventory.RoleFenced}, []func(*state){ownedBy("other", 9)}, true},
		"a former owner at the base":         {copied, []func(*state){ownedBy("other", base), formerOwner}, false},
		"a former owner past the base":       {copied, []func(*state){ownedBy("other", 9), formerOwner}, true},
		"the same, in a deleted share":       {copied, []func(*state){formerOwner}, false},
		"the same, compared by the leader":   {copied, []func(*state){ownedBy("other", 9), formerOwner, func(s *state) { s.a.RemovalCheck = &tarnv1.RemovalCheck{} }}, false},
		"a former owner with a sealed head":  {copied, []func(*state){formerOwner, func(s *state) { s.f.versions[0].Name = naming.DivergentPrefix + "2" }}, true},
	} {
		s := stateFor(tarnv1.Role_ROLE_DELETING, 3, c.marks, func(s *state) { s.a.KeepUnsent = true })
		for _, change := range c.changes {
			change(s)
		}
		if s.unsent() != c.want {
			t.Errorf("%s: unsent is %t", name, !c.want)
		}
	}
}

// listedEngine can only list.
type listedEngine struct {
	Engine
	list []zfs.Dataset
}

func (e listedEngine) Datasets(context.Context, string) ([]zfs.Dataset, error) { return e.list, nil }

func TestDeletionOfAMemberLooksBelowIt(t *testing.T) {
	placed := func(replica string) zfs.Dataset {
		d := zfs.Dataset{Name: "p/data/" + replica, User: map[string]zfs.Property{}}
		for mark, value := range map[string]string{naming.MarkPlace: "tarn", naming.MarkRole: inventory.RoleReplica, naming.MarkReplica: replica} {
			d.User[mark] = zfs.Property{Value: value, Source: zfs.SourceLocal}
		}
		return d
	}
	for name, c := range map[string]struct {
		below        zfs.Dataset
		group        string
		force        bool
		waits, stays bool
	}{
		"itself":                     {below: placed("r"), group: "g"},
		"an excluded dataset":        {below: zfs.Dataset{Name: "p/data/cache"}, group: "g"},
		"a member that is deleted":   {below: placed("assigned"), group: "g", waits: true},
		"a member that has stayed":   {below: placed("orphan"), group: "g", stays: true},
		"the same, by force":         {below: placed("orphan"), group: "g", force: true},
		"a replica of another share": {below: placed("assigned")},
	} {
		w := &Worker{l: layout{pool: "p", base: "tarn", replica: "r", place: "p/data"}}
		w.s.l, w.s.a = w.l, &tarnv1.Assignment{GroupId: c.group, KeepUnsent: !c.force}
		w.cfg.Engine = listedEngine{list: []zfs.Dataset{c.below}}
		w.cfg.Assigned = func(id string) string { return map[string]string{"assigned": "p/data/assigned", "r": "p/data"}[id] }
		if err := w.awaitDeletionsBelow(t.Context()); errors.Is(err, datasethome.ErrWaits) != c.waits || w.s.orphanBelow != c.stays {
			t.Errorf("%s: %v, stays %t", name, err, w.s.orphanBelow)
		}
	}
}

func TestUnknownSnapshotsAreNoEmptyList(t *testing.T) {
	if list := (&Worker{}).Snapshots(t.Context(), nil); list != nil {
		t.Error(list)
	}
}
