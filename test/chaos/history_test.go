package chaos

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"time"

	"connectrpc.com/connect"
	"github.com/google/uuid"

	"tarn/cmd/tarn/filetree"
	tarnv1 "tarn/proto/tarn/v1"
)

// The retention policies of the shares, and the type of their clones.
const (
	sharePolicy = "1m:all,3m:10s"
	cloneType   = "plain"
)

// checkHistory picks one state of one share, and looks at its files on each replica that lists it. That
// takes as long as a schedule, so it follows every other one.
func (r *run) checkHistory(n int) error {
	if n%2 == 1 {
		return nil
	}
	share, chance := r.shares[n%len(r.shares)], rand.New(rand.NewPCG(suite.seed, uint64(n)))
	var h *tarnv1.ShareHistory
	err := eventually(r.t.Context(), patience, func(ctx context.Context) (err error) {
		if h, err = r.api.Shares.GetShareHistory(ctx, &tarnv1.GetShareHistoryRequest{Id: share}); err != nil {
			return err
		}
		if i := slices.IndexFunc(h.GetReplicas(), func(s *tarnv1.HistorySource) bool { return s.GetError() != "" }); i >= 0 {
			return errors.New(h.GetReplicas()[i].GetError())
		}
		return nil
	})
	if err != nil {
		return fmt.Errorf("history of share %s: %w", share, err)
	}
	// A TIME names the last state of a second. The policy keeps the young ones for long enough.
	var young []int
	states := h.GetStates()
	for i := 1; i < len(states); i++ {
		at := states[i].GetTakenAt().AsTime()
		if time.Since(at) < 40*time.Second && (i+1 == len(states) || states[i+1].GetTakenAt().AsTime().After(at)) {
			young = append(young, i)
		}
	}
	if len(young) == 0 {
		r.count("schedules without a young state", 1)
		return nil
	}
	i := young[chance.IntN(len(young))]
	if err := r.checkState(share, states[i], states[i-1].GetTakenAt().AsTime()); err != nil {
		return fmt.Errorf("state %s of share %s: %w", states[i].GetName(), share, err)
	}
	return nil
}

// checkState clones a state on each replica. before is the time of the state before it.
func (r *run) checkState(share string, state *tarnv1.HistoryState, before time.Time) (err error) {
	var first string
	for _, replica := range state.GetReplicaIds() {
		id := uuid.NewString()
		defer func() { err = errors.Join(err, r.dropClone(id)) }()
		dir, err := r.clone(id, share, state, replica)
		if err == nil {
			err = r.checkFiles(share, dir, before, state.GetTakenAt().AsTime().Add(time.Second))
		}
		if first = cmp.Or(first, dir); err == nil {
			var diff []string
			if diff, _, err = filetree.Difference(first, dir); len(diff) > 0 {
				err = fmt.Errorf("it differs from the first replica's: %v", diff)
			}
		}
		if err != nil {
			return fmt.Errorf("on %s: %w", hostOf(r.seen.replica(replica)), err)
		}
		r.count("states found right on a replica", 1)
	}
	return nil
}

// checkFiles wants every file that was confirmed before one time, and none that was begun after another.
func (r *run) checkFiles(share, dir string, before, after time.Time) error {
	var errs []error
	for _, w := range r.oracle.confirmed(share) {
		if w.acked.Before(before) {
			errs = append(errs, has(dir, w))
		} else if _, err := os.Stat(filepath.Join(dir, w.name)); err == nil && w.begun.After(after) {
			errs = append(errs, fmt.Errorf("it has %s, which was written later", w.name))
		}
	}
	return firstFew(errs)
}

// clone makes a share of a state beside a replica, and returns its directory.
func (r *run) clone(id, share string, state *tarnv1.HistoryState, replica string) (dir string, err error) {
	err = eventually(r.t.Context(), patience, func(ctx context.Context) error {
		s, err := r.api.Shares.CreateShare(ctx, &tarnv1.CreateShareRequest{
			Id: id, ShareType: cloneType, FromShareId: share, At: state.GetTakenAt(), OnlyHost: hostOf(r.seen.replica(replica)),
		})
		if err != nil {
			return err
		}
		if s.GetOrigin().GetGuid() != state.GetGuid() {
			return fmt.Errorf("the clone is of %v", s.GetOrigin())
		}
		made, err := r.api.Replicas.GetReplica(ctx, &tarnv1.GetRequest{Id: s.GetFencing().GetOwnerReplicaId()})
		if err != nil || !made.GetObserved().GetWritable() {
			return errors.Join(err, fmt.Errorf("the clone is not served: %v", made.GetObserved()))
		}
		dir, err = r.seenAt(made)
		return err
	})
	return dir, err
}

func (r *run) dropClone(id string) error {
	return eventually(r.t.Context(), patience, func(ctx context.Context) error {
		_, err := r.api.Shares.DeleteShare(ctx, &tarnv1.DeleteShareRequest{Id: id})
		if connect.CodeOf(err) == connect.CodeNotFound {
			return nil
		}
		return errors.Join(err, errors.New("the clone is not deleted yet"))
	})
}
