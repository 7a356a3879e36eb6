package pools

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"tarn/agent/inventory"
	"tarn/agent/naming"
	"tarn/agent/replicate"
	"tarn/zfs"
	"tarn/zfs/memzfs"
)

// removals notes which mountpoints were taken away from clients.
type removals struct {
	replicate.Exporter
	paths []string
}

func (r *removals) Remove(_ context.Context, mountpoint string) error {
	r.paths = append(r.paths, mountpoint)
	return nil
}

// lateReplica is assigned when the first dataset has been taken away.
type lateReplica struct{ *removals }

func (l lateReplica) Datasets() map[string]bool { return nil }

func (l lateReplica) Tended(dataset string) bool {
	return len(l.paths) > 0 && dataset == "tank/tarn/late"
}

func (l lateReplica) Revision() uint64 { return 1 }

// A dataset that is assigned while orphans are being hidden has a worker, which may have
// exported it: it would not notice that this was taken back.
func TestSweepLeavesWhatIsAssignedMeanwhile(t *testing.T) {
	fs := memzfs.New(1, "tank")
	for _, id := range []string{"early", "late"} {
		err := fs.Create(t.Context(), "tank/tarn/"+id, map[string]string{naming.MarkReplica: id}, true)
		if err != nil {
			t.Fatal(err)
		}
	}
	exports := &removals{}
	o := &Orphans{
		Storage: fs, Exports: exports, Pools: map[string]*inventory.Pool{"tank": inventory.New(fs, "tank/tarn")}, Replicas: lateReplica{exports}, Log: slog.New(slog.DiscardHandler),
	}
	if err := o.Sweep(t.Context()); err != nil {
		t.Fatal(err)
	}
	if len(exports.paths) != 1 || exports.paths[0] != "/tank/tarn/early" {
		t.Errorf("taken away: %v", exports.paths)
	}
}

// slowRemovals take a second each, and fail for one mountpoint.
type slowRemovals struct{ replicate.Exporter }

func (slowRemovals) Suspend(ctx context.Context, mountpoint string) error {
	select {
	case <-ctx.Done():
		return ctx.Err()
	case <-time.After(time.Second):
	}
	if mountpoint == "/tank/tarn/r7" {
		return zfs.ErrBusy
	}
	return nil
}

// An agent that ends has ten seconds for all its shares.
func TestQuiesceWithdrawsManyAtOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		fs := memzfs.New(1, "tank")
		for i := range 500 {
			id := fmt.Sprint("r", i)
			if err := fs.Create(t.Context(), "tank/tarn/"+id, map[string]string{naming.MarkReplica: id, zfs.PropCanMount: "noauto"}, true); err != nil {
				t.Fatal(err)
			}
			if err := fs.Mount(t.Context(), "tank/tarn/"+id); err != nil {
				t.Fatal(err)
			}
		}
		o := &Orphans{Storage: fs, Exports: slowRemovals{}, Pools: map[string]*inventory.Pool{"tank": inventory.New(fs, "tank/tarn")}}
		ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
		defer cancel()
		if err := o.Quiesce(ctx, nil, "tank"); !errors.Is(err, zfs.ErrBusy) || !strings.HasPrefix(err.Error(), "1 of 500 ") {
			t.Errorf("ended with %v", err)
		}
		if left, err := o.writable(t.Context(), "tank"); err != nil || len(left) != 1 {
			t.Errorf("%d datasets are still writable: %v", len(left), err)
		}
	})
}
