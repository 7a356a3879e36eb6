package api

import (
	"cmp"
	"errors"
	"time"

	"google.golang.org/protobuf/proto"

	"tarn/controlplane/gate"
	"tarn/controlplane/reconcile"
	"tarn/controlplane/schedule"
	raftv1 "tarn/proto/tarn/raft/v1"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/raftfsm"
)

// The print functions make answers of stored records: a clone with the projected
// fields, without what only operators may see.

func printShare(v *raftfsm.View, who gate.Caller, s *tarnv1.Share) *tarnv1.Share {
	out := v.ExpandShare(s)
	out.ExportLocations = visibleLocations(who, out.GetExportLocations())
	if !who.IsOperator() {
		out.Host, out.ShareServerId = "", ""
		if f := out.GetFencing(); f != nil {
			f.ProofDetail, f.Attestation = "", ""
			for _, u := range f.GetUnknownReplicas() {
				u.HostId, u.Host, u.Pool, u.Dataset, u.DismissedBy = "", "", "", "", ""
			}
			for _, l := range out.GetLosses() {
				l.DivergentCopy = copyForUsers(l.GetDivergentCopy())
			}
			for _, second := range []*tarnv1.SecondConsent{f.GetSecond(), f.GetPreparing().GetSecond()} {
				if second != nil {
					second.AskedBy, second.GivenBy = "", ""
				}
			}
			if f.GetPreparing() != nil {
				f.Preparing.Attestation = ""
			}
		}
	}
	return out
}

func (c *core) printReplica(v *raftfsm.View, who gate.Caller, r *tarnv1.Replica) *tarnv1.Replica {
	return printReplica(v, who, r, c.observed(v, who, r, time.Now()))
}

func printReplica(v *raftfsm.View, who gate.Caller, r *tarnv1.Replica, observed *tarnv1.ReplicaObservation) *tarnv1.Replica {
	out := v.ExpandReplica(r)
	out.Observed = observed
	out.ExportLocations = visibleLocations(who, out.GetExportLocations())
	if !who.IsOperator() {
		hideHost(out)
	}
	return out
}

// hideHost blanks whatever names machines and pools.
func hideHost(r *tarnv1.Replica) {
	r.Host, r.HostId, r.Pool, r.ManagedFrom = "", "", "", ""
	if r.GetShareServer() != nil {
		r.ShareServer.Id = ""
	}
	r.Error = forUsers(r.GetError())
	if r.GetObserved() != nil {
		r.Observed.Mountpoint, r.Observed.KeyFile = "", ""
		r.Observed.Error = forUsers(r.Observed.GetError())
	}
	for i, d := range r.GetDivergentCopies() {
		r.DivergentCopies[i] = copyForUsers(d)
	}
}

func copyForUsers(d *tarnv1.DivergentCopy) *tarnv1.DivergentCopy {
	if d == nil {
		return nil
	}
	return &tarnv1.DivergentCopy{Epoch: d.GetEpoch(), UsedBytes: d.GetUsedBytes(), CreatedAt: d.GetCreatedAt()}
}

// forUsers is an error without the agent's own words, which may name datasets and hosts.
func forUsers(e *tarnv1.ReplicaError) *tarnv1.ReplicaError {
	if e == nil {
		return nil
	}
	return &tarnv1.ReplicaError{Code: e.GetCode(), Message: reconcile.Sentence(e), Since: e.GetSince(), Retrying: e.GetRetrying()}
}

func visibleLocations(who gate.Caller, all []*tarnv1.ExportLocation) []*tarnv1.ExportLocation {
	if who.IsOperator() {
		return all
	}
	var visible []*tarnv1.ExportLocation
	for _, l := range all {
		if !l.GetIsAdminOnly() {
			visible = append(visible, l)
		}
	}
	return visible
}

// printRule hides the address of a rule that somebody else has locked against being shown.
func printRule(v *raftfsm.View, who gate.Caller, r *tarnv1.AccessRule) *tarnv1.AccessRule {
	out := v.ExpandRule(r)
	for l := range v.LocksOfRule(r) {
		if l.GetAction() == tarnv1.LockAction_LOCK_ACTION_SHOW && !who.OwnsLock(l) {
			out.AccessTo, out.AccessToGiven = "******", ""
		}
	}
	return out
}

func printSnapshot(v *raftfsm.View, who gate.Caller, snap *tarnv1.Snapshot) *tarnv1.Snapshot {
	out := v.ExpandSnapshot(snap)
	// As in Manila, the snapshot of a replicated share has no location of its own.
	if share, _ := v.Share(snap.GetShareId()); who.IsOperator() && share.GetReplicationType() == tarnv1.ReplicationType_REPLICATION_TYPE_UNSPECIFIED {
		i, _ := v.InstanceOn(snap.GetId(), share.GetFencing().GetOwnerReplicaId())
		out.ProviderLocation = i.GetProviderLocation()
	}
	return out
}

// printInstance shows a status that was set by hand on the active replica's instance.
func printInstance(v *raftfsm.View, who gate.Caller, i *tarnv1.SnapshotInstance) *tarnv1.SnapshotInstance {
	out := proto.CloneOf(i)
	if !who.IsOperator() {
		out.ProviderLocation = ""
	}
	snap, _ := v.Snapshot(i.GetSnapshotId())
	if share, _ := v.Share(i.GetShareId()); share.GetFencing().GetOwnerReplicaId() == i.GetReplicaId() && !snap.GetDeleting() {
		out.Status = cmp.Or(snap.GetManualStatus(), i.GetStatus())
	}
	return out
}

// printMessage gives everybody the text that is for them.
func printMessage(who gate.Caller, m *tarnv1.UserMessage) *tarnv1.UserMessage {
	if m.GetMemberMessage() == "" {
		return m
	}
	out := proto.CloneOf(m)
	out.MemberMessage = ""
	if !who.IsOperator() {
		out.UserMessage = m.GetMemberMessage()
	}
	return out
}

// putInto writes a placement into the replica of a creating command.
func putInto(cmd *raftv1.Command, p schedule.Placement) error {
	var r *tarnv1.Replica
	switch verb := cmd.GetVerb().(type) {
	case *raftv1.Command_CreateShare:
		r = verb.CreateShare.GetReplica()
	case *raftv1.Command_CreateReplica:
		r = verb.CreateReplica.GetReplica()
	}
	if r == nil {
		return errors.New("command places no replica")
	}
	r.HostId, r.Pool = p.HostID, p.Pool
	return nil
}
