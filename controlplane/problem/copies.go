package problem

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"tarn/controlplane/assignment"
	"tarn/controlplane/reconcile"
	"tarn/internal/display"
	"tarn/internal/extraspec"
	"tarn/internal/hostpool"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/raftfsm"
)

// A share is unprotected if its best copy is behind by staleRPOs times its RPO and by leastStale, or if it has
// lacked a complete copy for longestWithoutCopy.
const (
	staleRPOs          = 3
	leastStale         = 5 * time.Minute
	longestWithoutCopy = 24 * time.Hour
)

// checkCopies adds a problem if a share has fewer complete copies than its extra specs require, or if they no
// longer protect it.
func (t *tally) checkCopies(s *tarnv1.Share, replicas []*tarnv1.Replica) {
	owner, _ := t.View.Replica(s.GetFencing().GetOwnerReplicaId())
	if s.GetIsSoftDeleted() || isBeingRemoved(owner) {
		return
	}
	copies := slices.DeleteFunc(slices.Clone(replicas), func(r *tarnv1.Replica) bool { return r.GetId() == owner.GetId() || isBeingRemoved(r) })
	beside := func(r *tarnv1.Replica) bool { return r.GetHostId() == owner.GetHostId() }
	if slices.ContainsFunc(copies, beside) && t.hasOtherServer(owner) { // a copy on the owner's host dies with that
		copies = slices.DeleteFunc(copies, beside)
	}
	complete := slices.ContainsFunc(copies, func(r *tarnv1.Replica) bool { return r.GetLaunchedAt() != nil })
	if raftfsm.Mirrored(s) {
		complete = len(raftfsm.InSlots(s, raftfsm.SlotComplete)) > 1
	}
	if !complete {
		t.out.SharesWithoutCopy++
	}
	group, _ := t.View.Share(s.GetGroupId())
	wanted := raftfsm.WantedReplicas(cmp.Or(group, s)) // a member has as many as its group
	// A new member waits for the next turn of its group's copies that may be away, like any other change in the tree.
	waits := !complete && raftfsm.IsMember(s) && len(copies) > 0 && !slices.ContainsFunc(copies, func(r *tarnv1.Replica) bool { return !t.mayRest(s, r) })
	if s.GetReplicationType() == tarnv1.ReplicationType_REPLICATION_TYPE_UNSPECIFIED || owner.GetLaunchedAt() == nil || wanted == 1 || waits {
		return
	}
	switch lacks := t.checkPromise(s, replicas); {
	case lacks:
	case !complete:
		t.addNoCopy(s, owner, copies)
	case raftfsm.Mirrored(s):
		t.checkActiveBricks(s)
	}
	if complete {
		t.checkBestCopy(s, copies)
	} else {
		t.checkLongWithoutCopy(s, owner, copies)
	}
}

// checkActiveBricks adds a problem if a complete replica of a writable share takes no writes. No lag shows that while the
// share is idle.
func (t *tally) checkActiveBricks(s *tarnv1.Share) {
	bricks, active := raftfsm.InSlots(s, raftfsm.SlotComplete), 0
	for _, id := range bricks {
		if r, _ := t.View.Replica(id); r.GetReplicaState() == tarnv1.ReplicaState_REPLICA_STATE_ACTIVE {
			active++
		}
	}
	if active < len(bricks) {
		f := finding{kind: tarnv1.ProblemKind_PROBLEM_KIND_TOO_FEW_REPLICAS, about: aboutShare(s), command: "tarn replica list --share " + s.GetId()}
		t.addProblem(f, "%s has %d active replicas of %d. Run `tarn replica list --share %s` to see them.", t.shareText(s), active, len(bricks), t.shareRef(s))
	}
}

// hasOtherServer reports whether the cluster has a host that could take over from that of r.
func (t *tally) hasOtherServer(r *tarnv1.Replica) bool {
	for h := range t.View.Hosts() {
		if h.GetId() != r.GetHostId() && !h.GetOffsite() {
			return true
		}
	}
	return false
}

func (t *tally) addNoCopy(s *tarnv1.Share, owner *tarnv1.Replica, copies []*tarnv1.Replica) {
	f, advice := finding{kind: tarnv1.ProblemKind_PROBLEM_KIND_NO_COPY, about: aboutShare(s)}, ""
	switch {
	case len(copies) == 0 && raftfsm.Mirrored(s):
		advice, f.command = t.remedyOfNoCopy(s, owner)
		t.addProblem(f, "%s is unprotected: it has a single replica, and needs two more. %s.", t.shareText(s), advice)
	case len(copies) == 0 && raftfsm.IsMember(s):
		f.command = "tarn group show " + s.GetGroupId()
		t.addProblem(f, "%s has no copy: it gets one beside each copy of its group. Run `%s` to see them.", t.shareText(s), f.command)
	case s.GetWantedCopy() != nil && t.Who.IsOperator() && (len(copies) > 0 || raftfsm.CanBeCopied(owner)):
		host := hostpool.Host(owner.GetHost())
		f.command = fmt.Sprintf("tarn replicate %s --from %s --to %s", display.ShellWord(cmp.Or(owner.GetContainer(), owner.GetDataset(), owner.GetManagedFrom())),
			display.ShellWord(host), display.ShellWord(s.GetWantedCopy().GetToHost()))
		if s.GetTree() != nil {
			f.command += " -r"
		}
		if raftfsm.IsBackup(s) {
			f.command += " --backup"
		}
		t.addProblem(f, "%s has no copy: `tarn replicate` has not finished. Run `%s` to go on.", t.shareText(s), f.command)
	case len(copies) == 0:
		advice, f.command = t.remedyOfNoCopy(s, owner)
		t.addProblem(f, "%s has no copy: no other host can take it over. %s.", t.shareText(s), advice)
	case raftfsm.Mirrored(s):
		f.since, f.command = copies[0].GetCreatedAt(), "tarn replica list --share "+s.GetId()
		t.addProblem(f, "%s is unprotected: its new replicas are not filled yet. Run `tarn replica list --share %s` to see them.", t.shareText(s), t.shareRef(s))
	default:
		f.since, f.command = copies[0].GetCreatedAt(), "tarn replica show "+copies[0].GetId()
		t.addProblem(f, "%s has no complete copy yet: its first transfer has not ended. Run `tarn replica show %s` to see how far it is.", t.shareText(s), t.replicaRef(s, copies[0]))
	}
}

// checkLongWithoutCopy adds a problem for a share that has lacked a complete copy for a day, unless a first
// transfer makes progress.
func (t *tally) checkLongWithoutCopy(s *tarnv1.Share, owner *tarnv1.Replica, copies []*tarnv1.Replica) {
	since := cmp.Or(s.GetCopyRemovedAt(), owner.GetLaunchedAt())
	filling := func(r *tarnv1.Replica) bool {
		report := t.lastReport(r)
		return report != nil && report.GetError() == nil && (report.GetTransfer() != nil || report.GetReady() || report.GetMirror().GetBrickRunning())
	}
	if !t.Leads || t.now.Sub(since.AsTime()) < longestWithoutCopy || slices.ContainsFunc(copies, filling) || len(copies) == 0 && t.waitsForGroup(s) {
		return
	}
	f, advice := finding{kind: tarnv1.ProblemKind_PROBLEM_KIND_UNPROTECTED, about: aboutShare(s), since: since}, ""
	switch {
	case len(copies) > 0:
		f.command = "tarn replica show " + copies[0].GetId()
		advice = "Run `" + f.command + "` to see why the first transfer has stopped"
	case raftfsm.IsMember(s):
		f.command = "tarn group show " + s.GetGroupId()
		advice = "Run `" + f.command + "` to see why"
	default:
		advice, f.command = t.remedyOfNoCopy(s, owner)
		advice += ". If it needs none, run `tarn share set " + s.GetId() + " --spec tarn:replicas=1`"
	}
	t.addProblem(f, "%s is unprotected: it has had no complete copy for %s. %s.", t.shareText(s), display.ShortDuration(t.now.Sub(since.AsTime())), advice)
}

// waitsForGroup reports whether s is a member that waits for its group's first copy, which speaks for it.
func (t *tally) waitsForGroup(s *tarnv1.Share) bool {
	return raftfsm.IsMember(s) && !slices.ContainsFunc(t.View.ReplicasOfShare(s.GetGroupId()), func(r *tarnv1.Replica) bool {
		return raftfsm.HasData(r) && r.GetReplicaState() != tarnv1.ReplicaState_REPLICA_STATE_ACTIVE
	})
}

// checkBestCopy adds a problem if every complete copy of a share is far behind.
func (t *tally) checkBestCopy(s *tarnv1.Share, copies []*tarnv1.Replica) {
	if !t.Leads {
		return
	}
	var best *tarnv1.Replica
	var least time.Duration
	for _, r := range copies {
		if r.GetLaunchedAt() == nil || Filling(s, r) {
			continue
		}
		lag := t.lagOf(s, r)
		if lag < max(staleRPOs*assignment.ReplicaRPO(s, r), leastStale) {
			return
		}
		if best == nil || lag < least {
			best, least = r, lag
		}
	}
	if best != nil {
		f := finding{kind: tarnv1.ProblemKind_PROBLEM_KIND_UNPROTECTED, about: aboutShare(s), since: timestampOrNil(t.now.Add(-least)), command: "tarn replica show " + best.GetId()}
		t.addProblem(f, "%s is unprotected: its best copy is %s behind, and its RPO is %s. Run `tarn replica show %s` to see why.",
			t.shareText(s), display.ShortDuration(least), display.ShortDuration(assignment.ReplicaRPO(s, best)), t.replicaRef(s, best))
	}
}

// lagOf returns a copy's measured lag. Without one, as after a restart of its agent, it is the time since the
// copy fell out of sync.
func (t *tally) lagOf(s *tarnv1.Share, r *tarnv1.Replica) time.Duration {
	if lag := t.observation(s, r).GetLag(); lag != nil || r.GetBehindSince() == nil {
		return lag.AsDuration()
	}
	return t.now.Sub(r.GetBehindSince().AsTime())
}

func (t *tally) observation(s *tarnv1.Share, r *tarnv1.Replica) *tarnv1.ReplicaObservation {
	if r != t.observed {
		t.observed, t.seen = r, t.Soft.Of(s, r, t.now)
	}
	return t.seen
}

// checkStandby adds a problem for a served share with automatic failover that could not fail over now.
func (t *tally) checkStandby(s *tarnv1.Share, replicas []*tarnv1.Replica, serving *tarnv1.Serving) {
	if !t.Leads || serving.GetState() != tarnv1.ServingState_SERVING_STATE_SERVED || extraspec.AutoFailover(s.GetExtraSpecs()) == 0 {
		return
	}
	if t.lostZoneOf(replicas) != nil { // the zone's problem takes the place of this one
		return
	}
	if why := reconcile.NewJudge(t.Policy, t.View, t.heard()).Unready(s); why != "" {
		t.addProblem(finding{kind: tarnv1.ProblemKind_PROBLEM_KIND_FAILOVER_UNREADY, about: aboutShare(s), command: "tarn replica list --share " + s.GetId()},
			"%s could not fail over now if its host were lost: %s. See `tarn replica list --share %s`.", t.shareText(s), ended(why), t.shareRef(s))
	}
}
