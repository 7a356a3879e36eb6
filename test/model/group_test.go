package model

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"testing"

	raftv1 "tarn/proto/tarn/raft/v1"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/raftfsm"
)

// The model of a share group searches all orders of one promotion from host a to host b. The control plane
// is the product's. The workers are reduced to the steps that it can see, since TestModel covers the rest.

// groupScope says how the group looks, and how it is promoted.
type groupScope struct {
	mode tarnv1.PromotionMode
	// uncopied adds a member without a copy. grows lets a user create a dataset.
	uncopied, grows bool
	// loose makes the member a share of its own, which the operator promotes by itself.
	loose bool
}

const (
	planned = tarnv1.PromotionMode_PROMOTION_MODE_PLANNED
	forced  = tarnv1.PromotionMode_PROMOTION_MODE_FORCED
)

// exploreGroup returns the number of worlds, of those in which the whole group serves on host b, and the
// first broken law with the way to it.
func exploreGroup(scope groupScope, r *rules) (worlds, moved int, err error) {
	m := newGroupMachine(scope, r)
	type origin struct {
		from groupWorld
		deed string
	}
	first := m.begin()
	seen, queue := map[groupWorld]origin{first: {}}, []groupWorld{first}
	for ; len(queue) > 0; queue = queue[1:] {
		w := queue[0]
		if err := cmp.Or(m.broken, m.lawful(w)); err != nil {
			var way []string
			for ; w != first; w = seen[w].from {
				way = slices.Insert(way, 0, seen[w].deed)
			}
			return len(seen), moved, fmt.Errorf("%w, after %d steps: %s", err, len(way), strings.Join(way, "; "))
		}
		if w.parts[1][0].serving && w.parts[1][1].serving {
			moved++
		}
		m.next(w, func(to groupWorld, deed string) {
			if _, known := seen[to]; !known {
				seen[to], queue = origin{w, deed}, append(queue, to)
			}
		})
	}
	return len(seen), moved, nil
}

func (m *groupMachine) lawful(w groupWorld) error {
	view, owners := m.states.get(w.cur), map[string]bool{}
	for _, id := range m.shares {
		if s, ok := view.Share(id); ok {
			owner, _ := view.Replica(s.GetFencing().GetOwnerReplicaId())
			owners[owner.GetHostId()] = true
		}
	}
	serves := func(host int) bool {
		return slices.ContainsFunc(w.parts[host][:], func(p part) bool { return p.serving })
	}
	switch lossless := owners["b"] && m.scope.mode == planned; {
	case len(owners) > 1:
		return fmt.Errorf("I13 OneOwner: the members have different owners")
	case serves(0) && serves(1):
		return fmt.Errorf("I1 SingleWriter: both hosts serve members for writing")
	case lossless && w.fresh:
		return fmt.Errorf("I6 PlannedZeroLoss: a new dataset stays behind")
	case lossless && (w.parts[1][0].head != finalGUID || w.parts[1][1].head != finalGUID):
		return fmt.Errorf("I6 PlannedZeroLoss: a member moves without its last writes")
	}
	return nil
}

func TestModelOfAGroup(t *testing.T) {
	t.Parallel()
	for name, scope := range map[string]groupScope{
		"planned":                         {mode: planned, grows: true},
		"forced":                          {mode: forced},
		"forced, a member without a copy": {mode: forced, uncopied: true},
	} {
		t.Run(name, func(t *testing.T) {
			worlds, moved, err := exploreGroup(scope, theProduct())
			if t.Logf("%d states", worlds); err != nil || moved == 0 {
				t.Errorf("the group has moved in %d worlds: %v", moved, err)
			}
		})
	}
}

func TestModelMutantsOfAGroup(t *testing.T) {
	t.Parallel()
	for _, mu := range []struct {
		name, law string
		scope     groupScope
		change    func(*rules)
	}{
		{"each member is promoted by itself", "I13", groupScope{mode: planned, loose: true}, func(*rules) {}},
		{"a member that is left behind keeps its lease", "I1", groupScope{mode: forced, uncopied: true}, func(r *rules) { r.entitled = ignoringTheGroup }},
		{"activation without waiting", "I1", groupScope{mode: forced}, func(r *rules) { r.leaseWait = 0 }},
		{"an earlier survey passes for that of the stopped tree", "I6", groupScope{mode: planned, grows: true}, func(r *rules) {
			r.report = func(said *tarnv1.ReplicaReport) {
				if said.GetTree() != nil {
					said.Tree.OpId = groupOp
				}
			}
		}},
		{"a member's final snapshot is told before it has arrived", "I6", groupScope{mode: planned}, func(r *rules) {
			r.report = func(said *tarnv1.ReplicaReport) {
				if said.GetShareId() != modelShare {
					said.HeadGuid = finalGUID
				}
			}
		}},
		{"the activation leaves the members out, which the state machine refuses", "", groupScope{mode: planned}, func(r *rules) {
			r.edit = func(_ *decided, cmd *raftv1.Command) {
				if c := cmd.GetActivate(); c != nil {
					c.Members = nil
				}
			}
		}},
	} {
		t.Run(mu.name, func(t *testing.T) {
			r := theProduct()
			mu.change(r)
			_, moved, err := exploreGroup(mu.scope, r)
			t.Log(err)
			if mu.law == "" && (err != nil || moved > 0) || mu.law != "" && !strings.HasPrefix(fmt.Sprint(err), mu.law+" ") {
				t.Errorf("want %q to be broken; the group has moved in %d worlds", mu.law, moved)
			}
		})
	}
}

// ignoringTheGroup grants the lease of each share that is not fencing itself.
func ignoringTheGroup(view *raftfsm.View, host string, shares []*tarnv1.LeaseShare) (granted, revoked []*tarnv1.LeaseShare) {
	s, _ := view.Share(shares[0].GetShareId())
	if owner, _ := view.Replica(s.GetFencing().GetOwnerReplicaId()); owner.GetHostId() == host && s.GetFencing().GetPhase() == tarnv1.FencingPhase_FENCING_PHASE_ACTIVE {
		return shares, nil
	}
	return nil, shares
}
