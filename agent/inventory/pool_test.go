package inventory

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"tarn/agent/naming"
	"tarn/zfs"
	"tarn/zfs/memzfs"
)

const base = "tank/tarn"

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// counted is a pool that records the roots of each listing of datasets.
type counted struct {
	*memzfs.Host
	inTurn
	calls [][]string
}

func (c *counted) DatasetsOf(ctx context.Context, roots []string) ([]zfs.Dataset, error) {
	c.calls = append(c.calls, roots)
	return c.inTurn.DatasetsOf(ctx, roots)
}

func newPool(t *testing.T, names ...string) (*counted, *Pool) {
	fs := memzfs.New(1, "tank")
	for _, name := range append([]string{base}, names...) {
		check(t, fs.Create(t.Context(), name, nil, true))
	}
	c := &counted{Host: fs, inTurn: inTurn{fs}}
	return c, New(c, base)
}

// Readers that waited for a listing that failed get its error, and do not each try in turn.
func TestHungPoolIsListedOnce(t *testing.T) {
	fs, p := newPool(t)
	fs.Before = func(int, string, string) error { return &zfs.Error{Op: "list", Object: base, Class: zfs.ErrHung} }
	ended, end := context.WithCancel(t.Context())
	end()
	if _, err := p.Datasets(ended, time.Hour); err == nil {
		t.Error("listed for a reader that has gone")
	}
	for range 10 {
		if _, err := p.Datasets(t.Context(), time.Hour); !errors.Is(err, zfs.ErrHung) {
			t.Error(err)
		}
	}
	if len(fs.calls) != 1 {
		t.Errorf("%d listings", len(fs.calls))
	}
	fs.Before = nil
	_, err := p.Datasets(t.Context(), Fresh)
	check(t, err)
}

func TestOneListingCoversAllThatWasAskedFor(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		fs, p := newPool(t, "tank/a/x", "tank/a-b", "tank/docker/layer")
		ask := func(maxAge time.Duration, want string, names ...string) {
			t.Helper()
			fs.calls = nil
			_, err := p.Datasets(t.Context(), maxAge, names...)
			if got := fmt.Sprint(fs.calls); err != nil || got != want {
				t.Errorf("%v: listed %s, %v; want %s", names, got, err, want)
			}
		}
		ask(time.Minute, "[[tank/a/x tank/tarn]]", "tank/a/x", base+"/r")
		ask(time.Minute, "[[tank/a tank/a-b tank/gone tank/tarn]]", "tank/a", "tank/a-b", "tank/gone")
		ask(time.Minute, "[]", "tank/a/x", "tank/a/new")
		ask(Fresh, "[[tank/a tank/a-b tank/gone tank/tarn]]", "other/pool", "tank/no@name")
		time.Sleep(forgetAfter + time.Second)
		ask(time.Minute, "[[tank/a-b tank/tarn]]", "tank/a-b")
		var many []string
		for i := range maxRoots {
			many = append(many, fmt.Sprint("tank/d", i))
		}
		ask(time.Minute, "[[tank]]", many...)
	})
}

func TestViewTellsReplicasByTheirMarks(t *testing.T) {
	fs, p := newPool(t, "tank/a/x", "tank/a-b", "tank/a0", base+"/r")
	marks := Marks{Share: "s", Replica: "one", Role: RolePrimary}.Properties()
	marks[naming.MarkPlace] = "tarn"
	check(t, errors.Join(fs.Set(t.Context(), "tank/a", marks), fs.Snapshot(t.Context(), "tank/a@s"), fs.Clone(t.Context(), "tank/a@s", "tank/c", nil)))
	v, err := p.Whole(t.Context())
	check(t, err)
	if v.Replica("one", "tank/a") == nil || v.Replica("r", base+"/r") == nil {
		t.Error("a replica is not found")
	}
	if v.Replica("two", "tank/a") != nil || v.Replica("one", "tank/a/x") != nil || v.Replica("one", "tank/a-b") != nil {
		t.Error("a dataset without the replica's own marks is taken for it")
	}
	if tree := v.Tree("tank/a"); len(tree) != 2 || v.Child("tank/a") != "tank/a/x" || v.Named("tank/a-b") == nil || fmt.Sprint(v.Clones("tank/a")) != "map[s:[tank/c]]" {
		t.Errorf("tree %v, clones %v", tree, v.Clones("tank/a"))
	}
}
