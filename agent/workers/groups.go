package workers

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"tarn/agent/datasethome"
	"tarn/internal/loop"
	tarnv1 "tarn/proto/tarn/v1"
)

// AwaitParents returns how long a replica has to wait for those of its group above it, when all are made at once: in a
// recovery, in a clone, or on a pool that has lost them. Containers would otherwise take their names.
func (w *Set) AwaitParents(member *tarnv1.Assignment) time.Duration {
	recovered := member.GetRecovering() || member.GetSource() != nil && member.GetSource().GetAddress() == ""
	if !recovered && member.GetCloneSource() == nil && (!member.GetEstablished() || member.GetMemberName() == "") {
		return 0
	}
	all := w.Assignments()
	for _, as := range all {
		if as.GetDataset() != "" && strings.HasPrefix(member.GetDataset(), as.GetDataset()+"/") && !w.Report(as.GetReplicaId()).GetReady() {
			return time.Second + time.Duration(len(all))*5*time.Millisecond
		}
	}
	return 0
}

// GroupSize counts the shares of a group that follow their owner on a pool.
func (w *Set) GroupSize(pool, groupID string) (n int) {
	for _, as := range w.Assignments() {
		isCopy := as.GetRole() == tarnv1.Role_ROLE_SECONDARY || as.GetSeal()
		if isCopy && as.GetGroupId() == groupID && as.GetPool() == pool {
			n++
		}
	}
	return n
}

// MembersMounted implements replicate.Config.MembersMounted. The replica that asks is mounted, and has yet to report that.
func (w *Set) MembersMounted(as *tarnv1.Assignment) bool {
	return !slices.ContainsFunc(w.Assignments(), func(m *tarnv1.Assignment) bool {
		fellow := m.GetGroupId() == as.GetGroupId() && m.GetPool() == as.GetPool() && m.GetReplicaId() != as.GetReplicaId()
		return fellow && m.GetContainer() == "" && w.Report(m.GetReplicaId()).GetMountpoint() == ""
	})
}

// LiesInMember implements replicate.Config.LiesInMember. It goes by the assignments, since the outer member may claim its
// place later. A member without a path inherits its mountpoint.
func (w *Set) LiesInMember(as *tarnv1.Assignment) bool {
	return as.GetMemberName() != "" && slices.ContainsFunc(w.Assignments(), func(outer *tarnv1.Assignment) bool {
		switch {
		case outer.GetGroupId() != as.GetGroupId() || outer.GetPool() != as.GetPool() || outer.GetContainer() != "":
			return false
		case outer.GetPath() == "" || as.GetPath() == "":
			return strings.HasPrefix(as.GetDataset(), outer.GetDataset()+"/")
		}
		return strings.HasPrefix(as.GetPath(), outer.GetPath()+"/")
	})
}

// AwaitGroup implements replicate.Config.AwaitGroup. The programs that are bound to a group stop first. A container
// has no mount that its members would keep busy, so it waits for them here.
func (w *Set) AwaitGroup(as *tarnv1.Assignment) error {
	if root := w.Worker(as.GetGroupReplicaId()); root != nil && root.Bound() {
		return fmt.Errorf("%w: it waits until the units that are bound to the group have stopped", datasethome.ErrWaits)
	}
	if as.GetContainer() == "" {
		return nil
	}
	for _, m := range w.Assignments() {
		if m.GetGroupReplicaId() == as.GetReplicaId() && m.GetRole() == tarnv1.Role_ROLE_ACTIVE && w.Report(m.GetReplicaId()).GetMountpoint() != "" {
			return fmt.Errorf("%w: it waits until %s is unmounted", datasethome.ErrWaits, m.GetDataset())
		}
	}
	return nil
}

// AwaitPromotions waits while clients wait for a tree that moves to or from this host.
func (w *Set) AwaitPromotions(ctx context.Context, patience time.Duration) {
	moves := func(as *tarnv1.Assignment) bool {
		if as.GetTree() == nil {
			return false
		}
		worker := w.Worker(as.GetReplicaId())
		return as.GetOpId() != "" || worker != nil && worker.Moves()
	}
	for begun := time.Now(); time.Since(begun) < patience && slices.ContainsFunc(w.Assignments(), moves); {
		if loop.Sleep(ctx, time.Second) != nil {
			return
		}
	}
}
