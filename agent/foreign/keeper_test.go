package foreign

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"testing"

	"tarn/agent/binds"
)

// flakyRoot has one bind mount, and notes the events that reach it.
type flakyRoot struct {
	down  bool
	heard []binds.Event
}

func (r *flakyRoot) TendBinds(_ context.Context, event binds.Event, _ string) ([]binds.Bind, error) {
	if r.down {
		return nil, errors.New("the helper is down")
	}
	if event != binds.Routine {
		r.heard = append(r.heard, event)
	}
	return []binds.Bind{{Replica: "r"}}, nil
}

func TestMissedRebindIsRepeatedUnlessAnUnbindHasFollowed(t *testing.T) {
	for last, want := range map[binds.Event][]binds.Event{binds.Rebind: {binds.Rebind}, binds.Unbind: nil} {
		root := &flakyRoot{down: true}
		b := NewBinds(root, slog.New(slog.DiscardHandler))
		b.Tell(t.Context(), binds.Rebind, "r", "none/r")
		b.Tell(t.Context(), last, "r", "none/r")
		root.down = false
		for range 2 {
			if _, err := b.list(t.Context()); err != nil || !slices.Equal(root.heard, want) {
				t.Errorf("after %s root has heard %v: %v", last, root.heard, err)
			}
		}
	}
}
