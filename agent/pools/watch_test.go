package pools

import (
	"context"
	"errors"
	"log/slog"
	"reflect"
	"strings"
	"testing"

	"tarn/zfs"
)

// shelf is an inventory that a test puts pools into.
type shelf struct {
	list []zfs.PoolStatus
	err  error
}

func (s *shelf) Capabilities(context.Context) (zfs.Capabilities, error) {
	return zfs.Capabilities{}, s.err
}

func (s *shelf) Pools(context.Context) ([]zfs.PoolStatus, error) { return s.list, s.err }

// watched is a pools under test with what it did.
type watched struct {
	*Watch
	shelf    *shelf
	prepared []string
	told     []string
	refuse   error
}

func newWatched(names ...string) *watched {
	w := &watched{shelf: &shelf{}}
	w.Watch = &Watch{
		Inventory: w.shelf, Names: names, Log: slog.New(slog.DiscardHandler),
		Prepare: func(_ context.Context, pool string) error {
			w.prepared = append(w.prepared, pool)
			return w.refuse
		},
		Changed: func(usable, lost []string) {
			for _, p := range usable {
				w.told = append(w.told, "+"+p)
			}
			for _, p := range lost {
				w.told = append(w.told, "-"+p)
			}
		},
	}
	return w
}

func (w *watched) expect(t *testing.T, what, told, prepared, problem string) {
	t.Helper()
	w.told, w.prepared = nil, nil
	w.Look(t.Context())
	if got := strings.Join(w.told, " "); got != told {
		t.Errorf("%s: told %q, want %q", what, got, told)
	}
	if got := strings.Join(w.prepared, " "); got != prepared {
		t.Errorf("%s: prepared %q, want %q", what, got, prepared)
	}
	err := w.Err()
	if (err == nil) != (problem == "") || err != nil && !strings.Contains(err.Error(), problem) {
		t.Errorf("%s: problem %v, want %q", what, err, problem)
	}
}

func TestPoolsComeAndGo(t *testing.T) {
	w := newWatched("tank", "pond")
	tank := zfs.PoolStatus{Name: "tank", GUID: 1, Health: "ONLINE", Size: 10, Free: 4}
	pond := zfs.PoolStatus{Name: "pond", GUID: 2, Health: "DEGRADED"}

	w.shelf.err = errors.New("zfs is not installed")
	w.expect(t, "no storage", "-tank -pond", "", "zfs is not installed")
	w.shelf.err = nil
	w.shelf.list = []zfs.PoolStatus{tank, {Name: "other", Health: "ONLINE"}}
	w.expect(t, "one is there", "+tank", "tank", "zpool import pond")
	if !errors.Is(w.Missing("pond"), zfs.ErrPoolUnavailable) || w.Missing("tank") != nil {
		t.Errorf("missing: %v, %v", w.Missing("pond"), w.Missing("tank"))
	}
	want := []zfs.PoolStatus{tank, {Name: "pond", Health: "UNAVAIL"}}
	if got := w.Status(); !reflect.DeepEqual(got, want) {
		t.Errorf("status %+v", got)
	}
	w.refuse = errors.New("no right to create")
	w.shelf.list = append(w.shelf.list, pond)
	w.expect(t, "both, one not ready", "", "pond", "no right to create")
	w.refuse = nil
	w.expect(t, "both", "+pond", "pond", "")
	w.expect(t, "nothing new", "", "", "")

	w.shelf.list[0].Health = "SUSPENDED"
	w.expect(t, "suspended", "-tank", "", "zpool clear tank")
	w.shelf.list[0].Health = "ONLINE"
	w.expect(t, "goes on", "+tank", "", "")
	w.shelf.list[0].GUID = 7
	w.expect(t, "another pool of that name", "+tank", "tank", "")
	w.shelf.list = nil
	w.expect(t, "exported", "-tank -pond", "", "zpool import tank")
	w.shelf.list = []zfs.PoolStatus{tank, pond}
	w.expect(t, "imported", "+tank +pond", "tank pond", "")
	w.shelf.list[0].Health = "FAULTED"
	w.expect(t, "faulted", "-tank", "", "zpool status tank")
}

// An end of the agent during a look says nothing about pools.
func TestLookThatIsCutChangesNothing(t *testing.T) {
	w := newWatched("tank")
	w.shelf.list = []zfs.PoolStatus{{Name: "tank", Health: "ONLINE"}}
	w.expect(t, "there", "+tank", "tank", "")
	ended, cancel := context.WithCancel(t.Context())
	cancel()
	w.shelf.list, w.shelf.err = nil, context.Canceled
	w.Look(ended)
	if err := w.Err(); err != nil {
		t.Errorf("after a cut look: %v", err)
	}
}

func TestReservationOfTheBaseIsFree(t *testing.T) {
	w, other := newWatched("tank"), zfs.Reservation{Dataset: "tank/tarnish", Descendants: true, Unused: 50}
	w.Base = "tarn"
	w.shelf.list = []zfs.PoolStatus{{
		Name: "tank", Health: "ONLINE", Size: 100, Free: 1, Reservations: []zfs.Reservation{other, {Dataset: "tank/tarn", Descendants: true, Unused: 40}},
	}}
	for range 2 {
		w.Look(t.Context())
		if got := w.Status()[0]; got.Free != 41 || !reflect.DeepEqual(got.Reservations, []zfs.Reservation{other}) {
			t.Errorf("the pool is %+v", got)
		}
	}
}
