package agent

import (
	"context"
	"slices"
	"strings"
	"sync"
	"time"

	"tarn/internal/loop"
	tarnv1 "tarn/proto/tarn/v1"
)

// exportOrder exports the datasets of a group from the inside out, and suspends them from the outside in. A client
// that reaches a dataset while one inside it is not exported sees the directory beneath, and may write there.
type exportOrder struct {
	workers  *workers
	exported sync.Map // the ids of the replicas whose exports are in force, and writable
}

const (
	// memberPatience is how long an export waits for those inside it.
	memberPatience = 2 * time.Minute
	// parentPatience is how long a suspension waits for those around it. It is short, because a lease may be ending.
	parentPatience = time.Second
	orderPoll      = 20 * time.Millisecond
)

func (o *exportOrder) isExported(replicaID string) bool {
	_, ok := o.exported.Load(replicaID)
	return ok
}

// encloses reports whether clients enter the replica inner through outer.
func encloses(outer, inner *tarnv1.Assignment) bool {
	return inner.GetExports().GetMember() && inner.GetGroupId() == outer.GetGroupId() && inner.GetPool() == outer.GetPool() &&
		(outer.GetTree() != nil || strings.HasPrefix(inner.GetPath(), outer.GetPath()+"/"))
}

// awaitMembers holds the first export of a replica back until those inside it are exported, or report an error.
// It returns when the replica's lease is no longer held.
func (o *exportOrder) awaitMembers(ctx context.Context, replicaID string, held func() bool) {
	outer := o.workers.assignment(replicaID)
	if outer.GetGroupId() == "" || o.isExported(replicaID) {
		return
	}
	inner := slices.DeleteFunc(o.workers.assignments(), func(as *tarnv1.Assignment) bool { return !encloses(outer, as) })
	o.await(ctx, memberPatience, inner, func(id string) bool {
		as := o.workers.assignment(id)
		served := as.GetRole() == tarnv1.Role_ROLE_ACTIVE && hasClients(as.GetExports())
		return served && !o.isExported(id) && o.workers.report(id).GetError() == nil && held()
	})
}

// awaitParents holds the suspension of an exported replica back while one around it is exported.
func (o *exportOrder) awaitParents(ctx context.Context, replicaID string) {
	inner := o.workers.assignment(replicaID)
	if !inner.GetExports().GetMember() || !o.isExported(replicaID) {
		return
	}
	outer := slices.DeleteFunc(o.workers.assignments(), func(as *tarnv1.Assignment) bool { return !encloses(as, inner) })
	o.await(ctx, parentPatience, outer, o.isExported)
}

func (o *exportOrder) await(ctx context.Context, patience time.Duration, others []*tarnv1.Assignment, pending func(replicaID string) bool) {
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	for _, as := range others {
		for pending(as.GetReplicaId()) {
			if loop.Sleep(ctx, orderPoll) != nil {
				return
			}
		}
	}
}
