package stream

import (
	"context"
	"errors"
	"io"
	"iter"
	"net/http"
	"testing"
	"time"

	"tarn/agent/verify"
	"tarn/zfs"
	"tarn/zfs/memzfs"
)

// readDigests returns the source's choice, the number of its digests, and the error that ends them.
func (r *rig) readDigests(t *testing.T, have ...zfs.GUID) (chosen zfs.GUID, n int, err error) {
	t.Helper()
	req := r.request()
	req.Have = have
	list, err := r.client.Digests(t.Context(), req, false)
	if err != nil {
		return 0, 0, err
	}
	defer list.Close()
	for ; ; n++ {
		if _, err := list.Next(); err != nil {
			return list.Step.To, n, err
		}
	}
}

func TestSourceSendsDigests(t *testing.T) {
	r := newRig(t, time.Minute, nil)
	first, second := r.snapshot(t, "tarn.1", "one"), r.snapshot(t, "tarn.2", "two")
	if _, _, err := r.readDigests(t, first); !errors.Is(err, ErrEpoch) {
		t.Errorf("a source that is not active: %v", err)
	}
	r.grant.Comparisons = &verify.Gate{}
	if chosen, n, err := r.readDigests(t, 99, first, second); chosen != first || n != 2 || !errors.Is(err, io.EOF) {
		t.Errorf("%d digests of %v, then %v", n, chosen, err)
	}
	if _, _, err := r.readDigests(t, 99); !errors.Is(err, ErrNoCommon) {
		t.Errorf("without a common snapshot: %v", err)
	}
	turn, err := r.grant.Comparisons.Enter(t.Context(), "other", false)
	fatal(t, err)
	if _, _, err := r.readDigests(t, first); !errors.Is(err, zfs.ErrBusy) {
		t.Errorf("beside another comparison: %v", err)
	}
	turn.Leave()
	r.grant.Replicas = []string{"c"}
	if _, _, err := r.readDigests(t, first); !errors.Is(err, ErrDenied) {
		t.Errorf("for a stranger: %v", err)
	}
}

// brokenDigests yields some objects, and then fails.
type brokenDigests struct {
	*memzfs.Host
	objects []uint64
	end     func() error
}

func (e brokenDigests) Digests(context.Context, zfs.DigestRequest) iter.Seq2[zfs.Digest, error] {
	return func(yield func(zfs.Digest, error) bool) {
		for _, object := range e.objects {
			yield(zfs.Digest{Object: object}, nil)
		}
		if err := e.end(); err != nil {
			yield(zfs.Digest{}, err)
		}
	}
}

func TestBrokenListIsNoWholeOne(t *testing.T) {
	gate := &verify.Gate{}
	for name, c := range map[string]struct {
		objects []uint64
		end     func() error
		want    error
	}{
		"unreadable":   {[]uint64{1}, func() error { return zfs.ErrUnreadable }, zfs.ErrUnreadable},
		"ended":        {[]uint64{1}, func() error { gate.End("a", 0); return zfs.ErrUnreadable }, zfs.ErrBusy},
		"cut off":      {[]uint64{1}, func() error { panic(http.ErrAbortHandler) }, ErrUnreachable},
		"out of order": {[]uint64{2, 1}, func() error { return nil }, zfs.ErrInvalid},
	} {
		t.Run(name, func(t *testing.T) {
			r := newRig(t, time.Minute, nil)
			r.grant.Comparisons, r.server.cfg.Engine = gate, brokenDigests{r.fs, c.objects, c.end}
			if _, _, err := r.readDigests(t, r.snapshot(t, "tarn.1", "one")); !errors.Is(err, c.want) {
				t.Errorf("got %v", err)
			}
		})
	}
}
