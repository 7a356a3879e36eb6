package model

import (
	"bytes"
	"cmp"
	"fmt"
	"io"
	"time"

	"google.golang.org/protobuf/proto"

	"tarn/controlplane/assignment"
	"tarn/controlplane/observe"
	"tarn/controlplane/reconcile"
	raftv1 "tarn/proto/tarn/raft/v1"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/raftfsm"
)

const (
	groupOp   = "op"
	finalGUID = 2
)

// part is the replica of one share of the group on one host.
type part struct {
	head, lease uint8
	// done means that it has stopped or is sealed for the promotion.
	serving, done bool
}

// groupWorld is the whole cluster at one moment.
type groupWorld struct {
	cur   uint16
	told  [2]uint16 // the states from which the hosts have their assignments
	parts [2][3]part
	// fresh is a dataset that is no member. The last survey has found it, or was of the stopped tree.
	fresh, found, stopped bool
	granted               uint8 // ticks since host a's last lease
	asked                 uint8 // promotions that the operator has asked for
}

type groupMachine struct {
	scope    groupScope
	rules    *rules
	shares   []string // the group's share first
	states   numbered[*raftfsm.View]
	assigned map[[3]int]*tarnv1.Assignment
	planned  map[groupWorld][]uint16
	applied  map[string]uint16
	broken   error // the first law that a command broke
}

func newGroupMachine(scope groupScope, r *rules) *groupMachine {
	return &groupMachine{scope: scope, rules: r, assigned: map[[3]int]*tarnv1.Assignment{}, planned: map[groupWorld][]uint16{}, applied: map[string]uint16{}}
}

// begin makes a group that host a serves, with its copy on host b.
func (m *groupMachine) begin() groupWorld {
	f := raftfsm.New(raftfsm.Config{})
	must := func(verb any) {
		if r := applyTo(f, command(verb)); r.Err != nil || r.Dropped > 0 {
			panic(fmt.Sprintf("%T: %v, dropped %d", verb, r.Err, r.Dropped))
		}
	}
	available := func(share string, host int) {
		t := &raftv1.ReplicaTransition{Id: replicaOn(f.View(), share, host), Status: tarnv1.Status_STATUS_AVAILABLE, HeadGuid: proto.Uint64(1), AppliedSizeGib: proto.Int64(1)}
		if host == 1 {
			t.ReplicaState = tarnv1.ReplicaState_REPLICA_STATE_IN_SYNC
		}
		must(&raftv1.Transitions{Replicas: []*raftv1.ReplicaTransition{t}})
	}
	add := func(id string, tree *tarnv1.Tree) {
		must(&raftv1.CreateShare{
			Share:   &tarnv1.Share{Id: id, Name: id, ProjectId: "p", ShareProto: "NFS", ShareTypeId: "t", InPlace: true, Tree: tree},
			Replica: &tarnv1.Replica{Id: id + "a", HostId: "a", Pool: modelPool, ManagedFrom: modelPool + "/" + id},
		})
		available(id, 0)
		must(&raftv1.CreateReplica{Replica: &tarnv1.Replica{Id: id + "b", ShareId: id, HostId: "b", Pool: modelPool}})
		available(id, 1)
		m.shares = append(m.shares, id)
	}
	member := func(name string) string {
		must(&raftv1.ChangeGroup{GroupId: modelShare, Epoch: 1, Found: []*tarnv1.TreeDataset{{Name: name}}})
		group, _ := f.View().Share(modelShare)
		id := f.View().MembersOf(group)[len(m.shares)-1].GetId()
		available(id, 0)
		m.shares = append(m.shares, id)
		return id
	}
	foundCluster(must, m.rules.version, "dr", tarnv1.FenceClass_FENCE_CLASS_HELPER)
	if add(modelShare, &tarnv1.Tree{}); m.scope.loose {
		add("loose", nil)
	} else {
		id := member("m")
		must(&raftv1.ChangeGroup{GroupId: modelShare, Epoch: 1, Copies: []*raftv1.MemberCopy{{ShareId: id, BesideReplicaId: modelShare + "b"}}})
		available(id, 1)
	}
	if m.scope.uncopied {
		member("n")
	}
	w := groupWorld{cur: m.state(f.View())}
	w.told = [2]uint16{w.cur, w.cur}
	for i := range m.shares {
		w.parts[0][i], w.parts[1][i] = part{head: 1, lease: leaseTicks, serving: true}, part{head: 1}
	}
	return w
}

func replicaOn(view *raftfsm.View, share string, host int) string {
	for _, r := range view.ReplicasOfShare(share) {
		if r.GetHostId() == hostNames[host] {
			return r.GetId()
		}
	}
	return ""
}

// state numbers a state of the log by the fencing of its shares.
func (m *groupMachine) state(v *raftfsm.View) uint16 {
	var key []byte
	for _, id := range m.shares {
		s, _ := v.Share(id)
		key, _ = proto.MarshalOptions{Deterministic: true}.MarshalAppend(append(key, id...), s.GetFencing())
	}
	return m.states.number(string(key), func() *raftfsm.View { return v })
}

func (m *groupMachine) apply(state uint16, cmd *raftv1.Command) uint16 {
	cmd.ProposedAt, cmd.ProposerTerm = command(&raftv1.InitCluster{}).GetProposedAt(), 1
	key, _ := proto.MarshalOptions{Deterministic: true}.MarshalAppend(fmt.Appendln(nil, state), cmd)
	if m.applied[string(key)] == 0 {
		var data bytes.Buffer
		f := raftfsm.New(raftfsm.Config{})
		if _, err := m.states.get(state).WriteTo(&data); err != nil || f.Restore(io.NopCloser(&data)) != nil {
			panic("the state cannot be copied")
		}
		before := f.View()
		applyTo(f, cmd)
		m.broken = cmp.Or(m.broken, m.rules.shortRenewalsAgree(before, f.View()))
		m.applied[string(key)] = m.state(f.View())
		m.broken = cmp.Or(m.broken, m.rules.agreeAfterCheckpoint(before, f))
	}
	return m.applied[string(key)]
}

// assignment returns the one that a host has for a share, or nil.
func (m *groupMachine) assignment(w groupWorld, host, share int) *tarnv1.Assignment {
	key := [3]int{int(w.told[host]), host, share}
	if _, known := m.assigned[key]; !known {
		m.assigned[key] = nil
		list, _ := assignment.ForHost(m.states.get(w.told[host]), hostNames[host])
		for _, a := range list {
			if a.GetShareId() == m.shares[share] {
				m.assigned[key] = a
			}
		}
	}
	return m.assigned[key]
}

func (m *groupMachine) entitled(w groupWorld, host, share int) bool {
	a := m.assignment(w, host, share)
	granted, _ := m.rules.entitled(m.states.get(w.cur), hostNames[host], []*tarnv1.LeaseShare{{ShareId: m.shares[share], ReplicaId: a.GetReplicaId(), Epoch: a.GetEpoch()}})
	return a.GetRole() == tarnv1.Role_ROLE_ACTIVE && len(granted) > 0
}

// next gives every world that may follow.
func (m *groupMachine) next(w groupWorld, emit func(groupWorld, string)) {
	change := func(deed string, edit func(*groupWorld)) {
		to := w
		edit(&to)
		emit(to, deed)
	}
	if w.asked == 0 || m.scope.loose && w.asked == 1 {
		change("an operator promotes", func(to *groupWorld) {
			to.asked++
			to.cur = m.apply(w.cur, command(&raftv1.PromoteReplica{Id: m.shares[w.asked] + "b", OpId: groupOp, Mode: m.scope.mode, ExpectedEpoch: 1, Consent: m.consent()}))
		})
	}
	change("an operator cancels", func(to *groupWorld) { to.cur = m.apply(w.cur, command(cancelOf(groupOp))) })
	change("a user creates a dataset", func(to *groupWorld) { to.fresh = w.fresh || m.scope.grows && w.parts[0][0].serving })
	change("host a surveys the tree", func(to *groupWorld) { to.found, to.stopped = w.fresh, w.parts[0][0].done })
	change("a tick", m.tick)
	change("host a renews its leases", m.renew)
	for host, name := range hostNames {
		change("host "+name+" gets its assignments", func(to *groupWorld) { to.told[host] = w.cur })
		for share := range m.shares {
			change(fmt.Sprintf("worker %d of host %s acts", share, name), func(to *groupWorld) { to.parts[host][share] = m.work(w, host, share) })
		}
	}
	for _, state := range m.lead(w) {
		change("the leader commits", func(to *groupWorld) { to.cur = state })
	}
}

func (m *groupMachine) consent() *tarnv1.Consent {
	if m.scope.mode == planned {
		return nil
	}
	return &tarnv1.Consent{}
}

func (m *groupMachine) tick(w *groupWorld) {
	w.granted = min(w.granted+1, leaseTicks+1)
	for i := range w.parts[0] {
		p := &w.parts[0][i]
		p.lease = max(p.lease, 1) - 1
		p.serving = p.serving && p.lease > 0
	}
}

func (m *groupMachine) renew(w *groupWorld) {
	for i := range m.shares {
		if m.entitled(*w, 0, i) {
			w.parts[0][i].lease, w.granted = leaseTicks, 0
		}
	}
}

// work returns a replica after its worker has done its part.
func (m *groupMachine) work(w groupWorld, host, share int) part {
	p, a := w.parts[host][share], m.assignment(w, host, share)
	switch {
	case a.GetRole() == tarnv1.Role_ROLE_ACTIVE:
		p.serving, p.done = p.serving || p.lease > 0 || host == 1 && m.entitled(w, host, share), false
	case a.GetRole() == tarnv1.Role_ROLE_FENCED && a.GetSeal():
		p.done = true
	case a.GetRole() == tarnv1.Role_ROLE_FENCED:
		p = part{head: finalGUID, done: true}
	case a.GetRole() == tarnv1.Role_ROLE_SECONDARY && host == 1:
		p.head, p.done = w.parts[0][share].head, false
	default:
		p.serving, p.lease = false, 0
	}
	return p
}

// lead returns the states to which the leader's commands about the promotion lead.
func (m *groupMachine) lead(w groupWorld) []uint16 {
	seen := groupWorld{cur: w.cur, found: w.found, stopped: w.stopped, granted: w.granted}
	for host := range w.parts {
		for i, p := range w.parts[host] {
			seen.parts[host][i] = part{head: p.head, done: p.done}
		}
	}
	if _, known := m.planned[seen]; !known {
		m.planned[seen] = nil
		policy := reconcile.DefaultPolicy()
		policy.LeaseWait = time.Duration(m.rules.leaseWait) * modelTick
		for _, cmd := range reconcile.Step(policy, m.states.get(w.cur), m.observe(seen), modelTime, func() string { return "id" }) {
			if cmd.GetTransitions() == nil && cmd.GetChangeGroup() == nil {
				m.rules.edit(nil, cmd)
				m.planned[seen] = append(m.planned[seen], m.apply(w.cur, cmd))
			}
		}
	}
	return m.planned[seen]
}

func (m *groupMachine) observe(w groupWorld) *observe.Snapshot {
	soft, err := observe.New(observe.Config{})
	if err != nil {
		panic(err)
	}
	now, leases := modelTime.Add(time.Hour), observe.NewLeases()
	soft.Lead(modelTime)
	leases.Lead(modelTime)
	leases.Grant("a", now.Add(-time.Duration(w.granted)*modelTick))
	for host, name := range hostNames {
		req := &tarnv1.ReportRequest{HostId: name, SessionId: "1", Sequence: 1, Full: true, FenceClass: tarnv1.FenceClass_FENCE_CLASS_HELPER}
		for share := range m.shares {
			if said := m.report(w, host, share); said.GetReplicaId() != "" {
				req.Replicas = append(req.Replicas, said)
			}
		}
		soft.Report(req, now)
	}
	return soft.Snapshot(now, leases)
}

func (m *groupMachine) report(w groupWorld, host, share int) *tarnv1.ReplicaReport {
	p, id := w.parts[host][share], m.shares[share]
	said := &tarnv1.ReplicaReport{ReplicaId: replicaOn(m.states.get(w.cur), id, host), ShareId: id, HeadGuid: uint64(p.head), ObservedEpoch: 1, DirtyBytes: -1, LagBytes: -1}
	if ack := (&tarnv1.DemoteAck{OpId: groupOp, Epoch: 1, HeadGuid: uint64(p.head)}); p.done && host == 0 {
		said.DemoteAck = ack
	} else if p.done {
		said.SealAck = ack
	}
	if host == 1 {
		said.CheckedOpId = groupOp // the model's copies have no changes of their own
	}
	if host == 0 && share == 0 {
		said.Tree = &tarnv1.TreeSurvey{}
		if w.stopped {
			said.Tree.OpId = groupOp
		}
		if w.found {
			said.Tree.Found = []*tarnv1.TreeDataset{{Name: "fresh"}}
		}
	}
	m.rules.report(said)
	return said
}
