package reconcile

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"

	"tarn/controlplane/observe"
	"tarn/controlplane/schedule"
	"tarn/internal/display"
	"tarn/internal/extraspec"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/raftfsm"
)

// Drain is the state of a host's drain.
type Drain struct {
	// Blockers has a sentence for each replica that waits, in the order of the shares. Obstacles are those that need
	// an operator.
	Blockers, Obstacles []string
	// Moves says where each replica goes. It includes the obstacles that are still to come.
	Moves []*tarnv1.PlannedMove
}

// PreviewDrain returns the state of a drain. It uses the given record of the host in place of the stored one, so it
// also serves a drain that has not begun. The reports have no snapshot lists then, so lists has them by replica.
func PreviewDrain(policy Policy, view *raftfsm.View, observed *observe.Snapshot, host *tarnv1.Host, lists map[string]*tarnv1.SnapshotList) (out Drain) {
	r := &round{policy: policy, view: view, obs: observed, now: observed.Now, supposed: host, lists: lists}
	out.Obstacles, out.Blockers = r.pendingDeletions(host.GetId())
	out.Blockers = slices.Concat(out.Obstacles, out.Blockers)
	shares := map[string]bool{}
	for rep := range view.ReplicasOnHost(host.GetId()) {
		shares[rep.GetShareId()] = true
	}
	for _, id := range slices.Sorted(maps.Keys(shares)) {
		share, _ := view.Share(id)
		if l := r.layoutOf(r.facts(share)); l != nil {
			for _, s := range l.plan() {
				if s.old.GetHostId() == host.GetId() {
					out.add(l, s)
				}
			}
		}
	}
	return out
}

func (d *Drain) add(l *layout, s step) {
	if s.action == actWait {
		text := fmt.Sprintf("share %s (%s) %s", l.share.GetName(), l.share.GetId(), explain(s.why))
		if l.promoting() && !s.stuck {
			text += ", and that for " + cmp.Or(WaitingFor(l.policy, l.view, l.obs, l.share.Share, true).Text, "its next step")
		}
		if d.Blockers = append(d.Blockers, text); s.stuck {
			d.Obstacles = append(d.Obstacles, text)
		}
	}
	if s.action == actCreate {
		l.charge(s.site)
	}
	if l.lists != nil && !s.stuck {
		if last := l.lastStep(s.old); last.why != nil {
			s.why, s.stuck = last.why, last.stuck
		}
	}
	d.Moves = append(d.Moves, l.describe(s))
}

// lastStep predicts the step for a drained replica once its heir is in sync. The heir of a copy gets no snapshot that
// the active replica lacks.
func (l *layout) lastStep(rep *tarnv1.Replica) step {
	switch {
	case raftfsm.Mirrored(l.share.Share) || rep == l.owner && l.lost(rep):
		return step{}
	case rep == l.owner:
		return cmp.Or(l.awaitObstacles(rep), l.awaitLaggards(l.readyOnTarget(rep)), l.foretellOrphan(rep, l.deleteOrOrphan(rep)))
	}
	s := l.prove(rep)
	return cmp.Or(l.foretellOrphan(rep, s), s)
}

// foretellOrphan adds the reason to a step that leaves an orphan, and returns the zero step for any other.
func (l *layout) foretellOrphan(rep *tarnv1.Replica, s step) step {
	switch container := l.emptyContainerBelow(rep); {
	case s.action != actOrphan:
		return step{}
	case container != "":
		s.why = fmt.Errorf("its dataset stays as an orphan, since tarn does not destroy the parent dataset %s below it", container)
	default:
		s.why = errors.New("its dataset stays as an orphan, since its host cannot list the snapshots")
	}
	return s
}

// pendingDeletions returns a sentence for each replica that is already replaced, but that its host does not delete. Those
// in waits need no operator.
func (r *round) pendingDeletions(hostID string) (out, waits []string) {
	_, silent := r.hostSilence(hostID)
	for rep := range r.view.ReplicasOnHost(hostID) {
		switch _, poolLost := r.poolLost(rep); {
		case !deleting(rep) || r.givenUp(hostID):
		case poolLost:
			out = append(out, fmt.Sprintf("replica %s is replaced, and waits for its pool, which is lost: `tarn replica delete %[1]s --force` does not wait for it", rep.GetId()))
		case silent:
			out = append(out, fmt.Sprintf("replica %s is replaced, and waits for %s, which is not heard of: `tarn replica delete %[1]s --force` does not wait for it", rep.GetId(), r.hostName(rep)))
		case rep.GetStatus() == tarnv1.Status_STATUS_ERROR_DELETING:
			out = append(out, fmt.Sprintf("replica %s is replaced, and its host cannot delete it: `tarn replica show %[1]s` says why", rep.GetId()))
		case rep.GetRemovalCheck() != nil:
			share, _ := r.view.Share(rep.GetShareId())
			if l := r.layoutOf(r.facts(share)); l != nil {
				if _, s := l.checkRemoval(rep); s.why != nil {
					waits = append(waits, fmt.Sprintf("replica %s is replaced, and its last check %v", rep.GetId(), s.why))
				}
			}
		}
	}
	return out, waits
}

func draining(h *tarnv1.Host) bool {
	return h.GetAdminState() == tarnv1.HostAdminState_HOST_ADMIN_STATE_DRAINING
}

// hostForDrain returns a host's record; in a preview, the supposed record of the previewed host.
func (r *round) hostForDrain(hostID string) *tarnv1.Host {
	if r.supposed.GetId() == hostID {
		return r.supposed
	}
	h, _ := r.view.Host(hostID)
	return h
}

// moveOff returns the next step for a replica that leaves: make its heir, wait for that, verify it, promote it, delete the old one.
func (l *layout) moveOff(rep *tarnv1.Replica) step {
	if s, stays := l.cannotLeave(rep); stays {
		return s
	}
	heir := l.heir(rep)
	if heir == nil {
		return l.succeed(rep)
	}
	var s step
	switch verified := l.awaitVerified(rep, heir); {
	case l.lost(heir):
		s = l.waits("for %s, which has replica %s in the place of %s and is not heard of; after `tarn replica delete %[2]s --force` another is made",
			l.hostName(heir), heir.GetId(), rep.GetId())
		s.stuck = l.hostForDrain(heir.GetHostId()).GetState() == tarnv1.HostState_HOST_STATE_DOWN
	case l.view.Suspect(heir) && heir != l.owner:
		s = l.waits("for replica %s, which takes the place of %s and may be damaged; see `tarn runbook damaged data`", heir.GetId(), rep.GetId())
		s.stuck = true
	case !l.good(heir):
		s = l.waits("for replica %s, which takes the place of %s, to be in_sync", heir.GetId(), rep.GetId())
		s.stuck = heir.GetStatus() == tarnv1.Status_STATUS_ERROR
	case verified.why != nil:
		s = verified
	case rep == l.owner:
		heir = cmp.Or(l.readyOnTarget(rep), heir)
		s = l.handOver(heir)
	case l.lost(rep) && !draining(l.hostForDrain(rep.GetHostId())):
		s = l.waits("for %s, which has replica %s and is not heard of", l.hostName(rep), rep.GetId())
	default:
		s = l.remove(rep, heir)
	}
	s.heir = heir
	return s
}

// cannotLeave returns the step for a replica that no heir would release.
func (l *layout) cannotLeave(rep *tarnv1.Replica) (_ step, stays bool) {
	id := l.share.GetId()
	switch status := rep.GetStatus(); {
	case rep == l.owner && raftfsm.IsBackup(l.share.Share) && l.lost(rep):
		return l.blocked("is a backup, and stays because its source never moves: %s", display.LostSource(id)), true
	case rep == l.owner && raftfsm.IsBackup(l.share.Share):
		return l.blocked("is a backup, and stays because its source never moves: delete or unmanage its copies, and then `tarn share unmanage %s` ends it", id), true
	case l.share.GetReplicationType() == tarnv1.ReplicationType_REPLICATION_TYPE_UNSPECIFIED:
		return l.blocked("is not replicated, so tarn cannot move it: allow that with `tarn share set %s --replication-type dr`, or delete it", id), true
	case rep == l.owner && l.lost(rep) && len(l.home) == 1:
		return l.blocked("has its only replica on this host, which is down: it is served again when the host is back, or given up with `tarn share delete %s --force`", id), true
	case rep == l.owner && l.lost(rep) && !l.foreseesFailover():
		return l.blocked("has its active replica on this host, which is down: `tarn host failover %s` takes over what it served", l.hostName(rep)), true
	case status == tarnv1.Status_STATUS_MANAGE_STARTING || status == tarnv1.Status_STATUS_MANAGE_ERROR:
		s := l.blocked("has a dataset here that is still being adopted: wait, or unmanage it")
		s.stuck = status == tarnv1.Status_STATUS_MANAGE_ERROR
		return s, true
	}
	return step{}, false
}

// foreseesFailover reports whether this is the preview of a replacement that begins with a failover of the share.
func (l *layout) foreseesFailover() bool {
	stored, _ := l.view.Host(l.owner.GetHostId())
	return l.supposed != stored && l.supposed.GetId() == stored.GetId() && l.supposed.GetDrainTarget() != nil && l.chooseTarget(l.share).Target != nil
}

// heir returns the replica that takes the place of rep, or nil. That is one that was made for it, or one too many on the
// target of its drain. A replica that the share needs anyway is no heir, except for a spare that it can do without.
func (l *layout) heir(rep *tarnv1.Replica) *tarnv1.Replica {
	wanted := raftfsm.WantedReplicas(l.share.Share)
	fit := l.all(func(o *tarnv1.Replica) bool { return l.good(o) && !l.leaves(o) })
	if rep.GetSpareFor() != "" && draining(l.hostForDrain(rep.GetHostId())) && l.covers(fit, rep) && len(fit) > 0 {
		return fit[0]
	}
	made := func(o *tarnv1.Replica) bool {
		return madeFor(o, rep) && !l.leaves(o) && !l.abandoned(o) && (o.GetSpareFor() != rep.GetId() || !l.lost(o))
	}
	if there := l.find(func(o *tarnv1.Replica) bool { return made(o) && l.onTarget(rep, o) }); there != nil || l.goesToTarget(rep) {
		return there
	}
	enough := wanted > 0 && len(fit) >= wanted
	return cmp.Or(
		l.find(func(o *tarnv1.Replica) bool { return made(o) && !l.lost(o) }),
		l.find(func(o *tarnv1.Replica) bool { return made(l.at(o.GetSpareFor())) && !l.lost(o) && !l.leaves(o) }),
		l.find(func(o *tarnv1.Replica) bool { return made(o) && l.target(rep) == nil }),
		l.find(func(o *tarnv1.Replica) bool { return enough && l.onTarget(rep, o) && !l.leaves(o) }))
}

// succeed returns the step that makes the heir of rep.
func (l *layout) succeed(rep *tarnv1.Replica) step {
	if !raftfsm.Mirrored(l.share.Share) && (l.owner.GetStatus() != tarnv1.Status_STATUS_AVAILABLE || l.lost(l.owner) && !l.foreseesFailover()) {
		return step{why: errors.New("has no active replica that is available to copy from")}
	}
	w := wish{old: rep, replica: &tarnv1.Replica{SpareFor: rep.GetSpareFor(), Metadata: map[string]string{schedule.ReplacesKey: rep.GetId()}}}
	if extraspec.AcceptsUnencrypted(rep.GetMetadata()) {
		w.replica.Metadata[extraspec.UnencryptedKey] = extraspec.UnencryptedValue
	}
	if l.goesToTarget(rep) {
		w.onlyHost = l.targetName(rep)
	}
	at, err := l.choose(w)
	if t := l.target(rep); t != nil && (err != nil || at.crowded) && (t.GetPool() != "" || !onHost(l.home, t.GetHostId())) {
		w.onlyHost = l.targetName(rep) // no zone is better than the target's
		if there, full := l.choose(w); full == nil {
			at, err = there, nil
		}
	}
	switch {
	case err != nil:
		return step{stuck: true, why: nowhere{replica: rep, lost: l.lost(rep), active: rep == l.owner, cause: err}}
	case rep == l.owner && l.endsAddress(nil, at.Zone):
		return l.keepsAddress()
	}
	return step{action: actCreate, site: at}
}

// nowhere is the error of a replica whose heir has no place.
type nowhere struct {
	replica *tarnv1.Replica
	lost    bool
	active  bool
	cause   error
}

// Error implements error.
func (e nowhere) Error() string {
	command, giveUp := "tarn replica delete "+e.replica.GetId(), "give up the copy"
	if e.lost {
		command += " --force"
	}
	if e.active {
		giveUp = "promote another replica, and then give up this one"
	}
	return fmt.Sprintf("waits: replica %s has nowhere to go: %v. Add or enable a host or a pool, or %s with `%s`",
		e.replica.GetId(), e.cause, giveUp, command)
}

// Unwrap returns the cause.
func (e nowhere) Unwrap() error { return e.cause }

// handOver returns the step that makes heir the active replica.
func (l *layout) handOver(heir *tarnv1.Replica) step {
	share, f := l.share.Share, l.share.fencing
	cancelled := f.GetOpId() != "" && f.GetProof() == tarnv1.FencingProof_FENCING_PROOF_UNSPECIFIED
	switch bars := l.flawsOf(l.share, heir) & forMove.bars(); {
	case bars != 0:
		s := l.waits("for replica %s, which takes over: %s", heir.GetId(), l.advise(l.share, heir, bars))
		s.stuck = bars&forMove.forbids != 0
		return s
	case l.endsAddress(heir, ""):
		return l.keepsAddress()
	case share.GetResizeStatus() == tarnv1.Status_STATUS_REVERTING:
		return l.waits("for the end of its revert")
	case l.inDrainPause(f) && (l.target(l.owner) == nil || cancelled): // an operator waits for a drain with a target
		return step{why: fmt.Errorf("waits until %s have passed since its last promotion", l.policy.DrainPause)}
	}
	return cmp.Or(l.awaitLaggards(heir), step{action: actPromote})
}

// endsAddress reports whether a move of the owner to a replica or zone would cost the share its service address
// without an operator's consent.
func (l *layout) endsAddress(to *tarnv1.Replica, zone string) bool {
	return l.share.GetShareNetworkId() != "" && !l.hostForDrain(l.owner.GetHostId()).GetDrainEndsAddresses() && l.view.EndsAddress(l.share.Share, to, zone)
}

func (l *layout) keepsAddress() step {
	return l.blocked("stays: it could only move into another subnet, where its service address %s ends; `tarn host drain %s --end-addresses` agrees to that",
		l.share.GetServiceAddress().GetAddress(), l.hostName(l.owner))
}

// localCopiesStay returns a step for each local copy on a draining host. Only a person can choose another disk for it.
func (l *layout) localCopiesStay() (steps []step) {
	for _, rep := range l.share.replicas {
		if raftfsm.IsLocalCopy(rep) && !raftfsm.IsGoing(rep) && draining(l.hostForDrain(rep.GetHostId())) {
			s := l.blocked("has a local copy, which stays: `tarn replica delete %s` gives it up, `tarn replica unmanage %[1]s` keeps it in a dataset", rep.GetId())
			s.old = rep
			steps = append(steps, s)
		}
	}
	return steps
}

// inDrainPause reports whether the share's epoch changed within the last DrainPause. A cancelled
// promotion changes it too, so the pause keeps a drain from retrying endlessly when the owner cannot
// stop.
func (r *round) inDrainPause(f *tarnv1.Fencing) bool {
	l := f.GetLineage()
	return len(l) > 1 && r.within(l[len(l)-1].GetAt(), r.policy.DrainPause)
}
