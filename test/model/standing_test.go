package model

import (
	"fmt"

	"tarn/controlplane/assignment"
	raftv1 "tarn/proto/tarn/raft/v1"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/raftfsm"
)

// terms are what a grant says of standing rights.
type terms struct {
	standing bool
	ends     uint8
}

func (t terms) of(host, epoch uint8) *tarnv1.LeaseShare {
	return &tarnv1.LeaseShare{ShareId: modelShare, ReplicaId: hostNames[host], Epoch: uint64(epoch), Standing: t.standing, EndsStanding: uint64(t.ends)}
}

// terms asks the product what it would say in a grant.
func (m *machine) terms(w world, host int, epoch uint8) terms {
	if !m.opt.standing {
		return terms{}
	}
	granted, _ := m.rules.entitled(m.state(w).view, hostNames[host], []*tarnv1.LeaseShare{terms{}.of(uint8(host), epoch)})
	if len(granted) == 0 {
		return terms{}
	}
	return terms{granted[0].GetStanding(), uint8(granted[0].GetEndsStanding())}
}

// votes lets a witness come and go, and the owner report that its standing right has ended.
func (m *machine) votes(w world, emit func(world, deed)) {
	if w.spent.forced > 0 {
		return // nothing that follows depends on it
	}
	if next := w; w.spent.votes < m.opt.votes {
		next.spent.votes++
		emit(next, deed{what: deedVote})
	}
	owner := m.state(w).owner()
	if ends := m.agents.get(w.agents[owner]).right.has.ends; ends != 0 {
		w.ended = ends
		emit(w, deed{what: deedReport, host: uint8(owner)})
	}
}

// stopsOnHearing is what is left of I1 when a person's word was wrong: a host that knows that its
// right has ended does not come to rest before it has stopped.
func (m *machine) stopsOnHearing(w world) error {
	for i := range hostNames {
		a := m.agents.get(w.agents[i])
		if a.up && a.mem.asg != 0 && a.disk.serving() && a.right.granted.epoch == 0 && m.look(&a, uint8(i), w.past).rests {
			return fmt.Errorf("I1 SingleWriter: host %s has heard that its right has ended, and serves", hostNames[i])
		}
	}
	return nil
}

func noThirdVote(o *options) { forcedOnce(o); o.standing = true }
func takenOver(o *options)   { noThirdVote(o); o.boots, o.attests = 1, 1 }
func wrongWord(o *options)   { noThirdVote(o); o.attests, o.writes, o.wrongWord = 1, 1, true }

func standingMutants() []mutant {
	return []mutant{
		{name: "a standing right that the log does not know", law: "I1", scope: noThirdVote, change: func(r *rules) {
			r.entitled = func(v *raftfsm.View, host string, shares []*tarnv1.LeaseShare) (granted, revoked []*tarnv1.LeaseShare) {
				granted, revoked = assignment.Entitled(v, host, shares)
				for _, g := range granted {
					g.Standing = true
				}
				return granted, revoked
			}
		}},
		{name: "leases count again without the owner's confirmation", law: "I1", scope: func(o *options) { noThirdVote(o); o.votes = 1 }, change: func(r *rules) {
			r.leader = func(d *decided) []*raftv1.Command {
				return []*raftv1.Command{command(&raftv1.Transitions{Shares: []*raftv1.ShareTransition{{Id: modelShare, Isolation: &raftv1.IsolationChange{
					ExpectedChanges: d.fencing.GetIsolationChanges(), ExpectedEpoch: d.fencing.GetEpoch(),
				}}}})}
			}
		}},
		{name: "a standing right outlives a reboot", law: "I1", scope: takenOver, change: func(r *rules) { r.outlivesBoot = true }},
		{name: "a standing owner is said to be off, and is not", law: "I1", scope: func(o *options) { noThirdVote(o); o.attests = 1 }, change: func(r *rules) { r.blind = true }},
		{name: "after a wrong word the worker ignores the end of its right", law: "I1", scope: wrongWord, change: func(r *rules) {
			r.step = ignoreLease
		}},
	}
}
