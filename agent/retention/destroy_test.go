package retention

import (
	"context"
	"errors"
	"slices"
	"testing"

	"tarn/zfs"
)

// refusingEngine fails to destroy the snapshot tarn.1.
type refusingEngine struct {
	Engine
	err       error
	destroyed []string
}

func (e *refusingEngine) DestroySnapshots(_ context.Context, _ string, names ...string) error {
	if e.err != nil && slices.Contains(names, "tarn.1") {
		return e.err
	}
	e.destroyed = append(e.destroyed, names...)
	return nil
}

func TestWhatFollowsARefusalToDestroy(t *testing.T) {
	second := []string{"tarn.2"}
	for name, c := range map[string]struct {
		err                         error
		canEvict, fails             bool
		evicted, refused, destroyed []string
	}{
		"it is gone already":          {err: zfs.ErrNotExist, destroyed: second},
		"it is held":                  {err: zfs.ErrHeld, canEvict: true, refused: []string{"held"}, destroyed: second},
		"it is busy":                  {err: zfs.ErrBusy, refused: []string{"busy"}, destroyed: second},
		"its clients can be sent off": {err: zfs.ErrBusy, canEvict: true, evicted: []string{"tarn.1"}, destroyed: []string{"tarn.1", "tarn.2"}},
		"an unexpected error":         {err: errors.New("broken"), refused: []string{"error"}, fails: true},
	} {
		t.Run(name, func(t *testing.T) {
			p, engine := newRig(t).pruner, &refusingEngine{err: c.err}
			p.cfg.Engine = engine
			var evicted []string
			if c.canEvict {
				p.cfg.Evict = func(_ context.Context, names []string) { evicted, engine.err = names, nil }
			}
			var o Outcome
			err := p.destroyEach(t.Context(), Guard{}, Expired, []zfs.Version{version(1, "tarn.1", 0), version(2, "tarn.2", 0)}, &o)
			if (err != nil) != c.fails || !slices.Equal(o.Refused, c.refused) {
				t.Errorf("refused %q, %v", o.Refused, err)
			}
			if !slices.Equal(evicted, c.evicted) || !slices.Equal(engine.destroyed, c.destroyed) {
				t.Errorf("evicted %q, destroyed %q", evicted, engine.destroyed)
			}
		})
	}
}

func TestNothingCountsAsTakenWithoutATake(t *testing.T) {
	if !(Guard{}).Allows(Expired, zfs.Version{Kind: zfs.KindSnapshot, Name: "tarn.1"}) {
		t.Error("a snapshot without a transaction group is spared")
	}
}
