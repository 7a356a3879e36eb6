package api

import (
	"context"
	"slices"
	"sync"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"tarn/controlplane/gate"
	"tarn/controlplane/problem"
	"tarn/internal/cause"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/raftfsm"
)

// A revert raises the epoch before the hosts act. Until they have, they list states that are about to be put aside, so
// no command may be built on their answers.

// finder returns a share's history as reported by its hosts. It queries them on the first call only,
// when a command is first built. So a retried request, whose outcome is stored, does not need the
// hosts. It refuses answers that may not be of the share's present history.
type finder func() (*history, error)

// finderPatience is how long a finder waits for a slow host.
const finderPatience = 30 * time.Second

func (c *core) finder(ctx context.Context, shareID string, when gate.When) finder {
	ask := sync.OnceValues(func() (*history, error) {
		h, err := c.askHistory(ctx, shareID, when, durationpb.New(finderPatience), false)
		if err == nil {
			h.dropUnreverted()
		}
		return h, err
	})
	return func() (*history, error) {
		h, err := ask()
		switch {
		case err != nil:
			return nil, err
		case len(h.replicas) == 0:
			return nil, gate.Refused(cause.Deleted, "id", "the share is being deleted or unmanaged")
		case h.reverting && !h.isOfRevert():
			return nil, refuseDuringRevert(h.share)
		}
		return h, checkSameEpoch(c.State.View(), h.share)
	}
}

func (find finder) state() (*history, *tarnv1.HistoryState, error) {
	h, err := find()
	if err != nil {
		return nil, nil, err
	}
	state, err := h.newest()
	return h, state, err
}

func isReverting(v *raftfsm.View, share *tarnv1.Share) bool {
	return share.GetResizeStatus() == tarnv1.Status_STATUS_REVERTING || v.Paused(share)
}

// lastEpoch returns the entry of a share's present epoch, or nil.
func lastEpoch(share *tarnv1.Share) *tarnv1.LineageEntry {
	if all := share.GetFencing().GetLineage(); len(all) > 0 {
		return all[len(all)-1]
	}
	return nil
}

// isOfRevert reports whether the chosen state is the one that the running revert goes back to, as in a repeated request.
func (h *history) isOfRevert() bool {
	last := lastEpoch(h.share)
	if h.at == nil {
		return last.GetReverted() // a whole history chooses no state
	}
	state, err := h.newest()
	return err == nil && last.GetReverted() && state.GetGuid() == last.GetBaseGuid()
}

// isUnreverted reports whether a copy says that it is still in an epoch before the share's last revert.
func (c *core) isUnreverted(share *tarnv1.Share, r *tarnv1.Replica) bool {
	last, report := lastEpoch(share), c.Soft.FreshReport(r, time.Now())
	return last.GetReverted() && r.GetId() != last.GetOwnerReplicaId() && report != nil && report.GetObservedEpoch() < last.GetEpoch()
}

// dropUnreverted discards the answer of a copy that names a state which the last revert may have abandoned.
func (h *history) dropUnreverted() {
	last := lastEpoch(h.share)
	abandoned := func(s *tarnv1.HistoryState) bool {
		return s.GetGuid() != last.GetBaseGuid() && !s.GetTakenAt().AsTime().Before(last.GetBaseTakenAt().AsTime())
	}
	for i, r := range h.replicas {
		if r.unreverted && h.at != nil && slices.ContainsFunc(r.answer.GetStates(), abandoned) {
			h.replicas[i].answer, h.replicas[i].failure = nil, "it has yet to follow the last revert"
		}
	}
}

func refuseDuringRevert(share *tarnv1.Share) error {
	return gate.Refused(cause.Busy, "at", "share %s was being reverted, which changes its history; nothing was changed: "+
		"repeat the command when `tarn share show %s` says that it is available", problem.QuotedName(share), share.GetId())
}

// checkSameEpoch refuses a command if one of the shares has got another epoch since its hosts were asked.
func checkSameEpoch(now *raftfsm.View, asked ...*tarnv1.Share) error {
	for _, old := range asked {
		if s, ok := now.Share(old.GetId()); ok && s.GetFencing().GetEpoch() != old.GetFencing().GetEpoch() {
			return &raftfsm.Error{Code: raftfsm.Aborted, Field: "at", Message: "share " + problem.QuotedName(s) + " was promoted or reverted meanwhile; " +
				"nothing was changed: look at `tarn share history " + s.GetId() + "`, and repeat the command"}
		}
	}
	return nil
}
