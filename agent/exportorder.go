package agent

import (
	"context"
	"slices"
	"strings"
	"sync"
	"time"

	"tarn/agent/replicate"
	"tarn/agent/workers"
	"tarn/internal/loop"
	tarnv1 "tarn/proto/tarn/v1"
)

// exportOrder exports the datasets of a group from the inside out, and suspends them from the outside in. A client
// that reaches a dataset while one inside it is not exported sees the directory beneath, and may write there.
type exportOrder struct {
	replicas workers.View
	exported sync.Map // the ids of the replicas whose exports are in force, and writable
	early    sync.Map // the ids of those that were exported at their service address first
	teams    sync.Map // a *replicate.Team for each group and pool
}

const (
	// memberPatience is how long an export waits for those inside it. Each patience counts from the tree's last progress.
	memberPatience = replicate.MemberPatience
	// parentPatience is how long a suspension waits for those around it. It is short, because a lease may be ending.
	parentPatience = time.Second
	// addressPatience is how long an export at the host's own address lets those at the service address go first.
	addressPatience = 3 * time.Second
	orderPoll       = 20 * time.Millisecond
)

func (o *exportOrder) noteExported(replicaID string) { o.exported.Store(replicaID, true) }

func (o *exportOrder) isExported(replicaID string) bool {
	_, ok := o.exported.Load(replicaID)
	return ok
}

// isReachable reports whether a replica is exported at least at its service address.
func (o *exportOrder) isReachable(replicaID string) bool {
	_, early := o.early.Load(replicaID)
	return early || o.isExported(replicaID)
}

func (o *exportOrder) forget(replicaID string) {
	o.exported.Delete(replicaID)
	o.early.Delete(replicaID)
}

// encloses reports whether clients enter the replica inner through outer.
func encloses(outer, inner *tarnv1.Assignment) bool {
	return inner.GetExports().GetMember() && inner.GetGroupId() == outer.GetGroupId() && inner.GetPool() == outer.GetPool() &&
		(outer.GetTree() != nil || strings.HasPrefix(inner.GetPath(), outer.GetPath()+"/"))
}

// awaitMembers holds the first export of a replica back until those inside it are exported, or are blocked.
// It returns when the replica's lease is no longer held.
func (o *exportOrder) awaitMembers(ctx context.Context, replicaID string, held func() bool) {
	o.awaitInside(ctx, replicaID, held, o.isExported)
}

// serveAddressFirst makes the first export of a group's dataset at the service address, by calling export, and lets the
// group do the same. Clients wait there, and each export at the host's own address costs runs of exportfs.
func (o *exportOrder) serveAddressFirst(ctx context.Context, replicaID string, held func() bool, export func() error) {
	as := o.replicas.Assignment(replicaID)
	if as.GetGroupId() == "" || as.GetExports().GetService() == nil || o.isReachable(replicaID) {
		return
	}
	done := func(id string) bool {
		return o.isReachable(id) || o.replicas.Assignment(id).GetExports().GetService() == nil
	}
	if o.awaitInside(ctx, replicaID, held, done); export() != nil { // the full export reports a failure
		return
	}
	o.early.Store(replicaID, true)
	o.teamOf(as).Exported()
	o.await(ctx, o.teamOf(as), addressPatience, o.around(as), func(id string) bool { return !done(id) && held() })
}

// around returns the replicas through which clients enter one.
func (o *exportOrder) around(inner *tarnv1.Assignment) []*tarnv1.Assignment {
	return slices.DeleteFunc(o.replicas.Assignments(), func(as *tarnv1.Assignment) bool { return !encloses(as, inner) })
}

func (o *exportOrder) awaitInside(ctx context.Context, replicaID string, held func() bool, done func(replicaID string) bool) {
	outer := o.replicas.Assignment(replicaID)
	if outer.GetGroupId() == "" || done(replicaID) {
		return
	}
	inner := slices.DeleteFunc(o.replicas.Assignments(), func(as *tarnv1.Assignment) bool { return !encloses(outer, as) })
	o.await(ctx, o.teamOf(outer), memberPatience, inner, func(id string) bool {
		as := o.replicas.Assignment(id)
		served := as.GetRole() == tarnv1.Role_ROLE_ACTIVE && hasClients(as.GetExports())
		return served && !done(id) && !o.isBlocked(as, replicaID) && held()
	})
}

// awaitParents holds the suspension of an exported replica back while one around it is exported.
func (o *exportOrder) awaitParents(ctx context.Context, replicaID string) {
	inner := o.replicas.Assignment(replicaID)
	if !inner.GetExports().GetMember() || !o.isReachable(replicaID) {
		return
	}
	o.await(ctx, o.teamOf(inner), parentPatience, o.around(inner), o.isReachable)
}

// teamOf returns the team of a replica's worker.
func (o *exportOrder) teamOf(as *tarnv1.Assignment) *replicate.Team {
	if as.GetGroupId() == "" {
		return &replicate.Team{}
	}
	team, _ := o.teams.LoadOrStore([2]string{as.GetGroupId(), as.GetPool()}, &replicate.Team{})
	return team.(*replicate.Team)
}

// isBlocked reports whether a member keeps failing, or lies in one that does and is not mounted. One that was
// renamed only waits for its new name.
func (o *exportOrder) isBlocked(member *tarnv1.Assignment, outerID string) bool {
	return slices.ContainsFunc(o.teamOf(member).Blocked(), func(id string) bool {
		if o.replicas.Report(id).GetMovedTo() != nil {
			return false
		}
		blocked := o.replicas.Assignment(id)
		between := encloses(o.replicas.Assignment(outerID), blocked) && encloses(blocked, member)
		return id == member.GetReplicaId() || between && o.replicas.Report(id).GetMountpoint() == ""
	})
}

func (o *exportOrder) await(ctx context.Context, team *replicate.Team, patience time.Duration, others []*tarnv1.Assignment, pending func(replicaID string) bool) {
	begun := time.Now()
	for _, as := range others {
		for pending(as.GetReplicaId()) {
			if team.Stalled(begun) >= patience || loop.Sleep(ctx, orderPoll) != nil {
				return
			}
		}
	}
}
