package zfs_test

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"

	"golang.org/x/sync/errgroup"

	"tarn/zfs"
	"tarn/zfs/zfstest/realzfs"
)

// TestSetOneByOneIsNotCutShort: zfs-fuse takes one property a command. A replica that had its new
// epoch without its new role refused to go on with its demotion.
func TestSetOneByOneIsNotCutShort(t *testing.T) {
	cfg, dir := fake(t, `[ "$1" = set ] || exit 0
[ "$2" != t:b=2 ] || cat $dir/gate
echo "$2" >>$dir/done`)
	old := strings.Replace(fakeUsage, "set [-u] <property=value> ...", "set <property=value>", 1)
	ok(t, os.WriteFile(dir+"/usage", []byte(old), 0o600))
	ok(t, syscall.Mkfifo(dir+"/gate", 0o600))
	h := openWith(t, cfg)
	ctx, cancel := context.WithCancel(t.Context())
	ended := make(chan error)
	go func() { ended <- h.Set(ctx, "p/x", map[string]string{"t:a": "1", "t:b": "2", "t:c": "3"}) }()
	gate, err := os.OpenFile(dir+"/gate", os.O_WRONLY, 0) // returns when the second command runs
	cancel()
	ok(t, err)
	ok(t, gate.Close())
	ok(t, <-ended)
	if done, err := os.ReadFile(dir + "/done"); err != nil || string(done) != "t:a=1\nt:b=2\nt:c=3\n" {
		t.Errorf("set were %q: %v", done, err)
	}
}

func TestSharedSetMarksOnlyWhileTheDatasetIsReadOnly(t *testing.T) {
	for name, c := range map[string]struct{ readOnly, failing, want string }{
		"closing":  {"on", "none", "set readonly=on p/x|program p - p/x t:a=1|"},
		"opening":  {"off", "none", "program p - p/x t:a=1|set readonly=off p/x|"},
		"unmarked": {"off", "program", "program p - p/x t:a=1|set t:a=1 readonly=off p/x|"},
		"unclosed": {"on", "'set readonly'", "set readonly=on p/x|set t:a=1 readonly=on p/x|"},
	} {
		cfg, dir := fake(t, `printf '%s|' "$*" >>$dir/done; case "$*" in `+c.failing+`*) echo no >&2; exit 1; esac`)
		h := openWith(t, cfg)
		h.TakeTurnsOfSets("p")
		ok(t, h.Set(t.Context(), "p/x", map[string]string{"t:a": "1", zfs.PropReadOnly: c.readOnly}))
		if done, err := os.ReadFile(dir + "/done"); err != nil || string(done) != c.want {
			t.Errorf("%s: it ran %q: %v", name, done, err)
		}
	}
}

func TestCommandsOfManySets(t *testing.T) {
	const members = 256
	var commands atomic.Int32
	cfg, _ := fake(t, "exit 0")
	cfg.Exited = func(zfs.Call) { commands.Add(1) }
	h := openWith(t, cfg)
	h.TakeTurnsOfSets("p")
	var all errgroup.Group
	for i := range members {
		all.Go(func() error {
			return h.Set(t.Context(), fmt.Sprint("p/d", i), map[string]string{"t:a": fmt.Sprint(i), zfs.PropReadOnly: "on"})
		})
	}
	if ok(t, all.Wait()); commands.Load() > members/3 {
		t.Errorf("%d commands for %d sets", commands.Load(), members)
	}
}

func TestChannelProgramSetsEachValue(t *testing.T) {
	pool := realzfs.NewPool(t, 128).Name
	var commands atomic.Int32
	h := openWith(t, zfs.Config{Pools: []string{pool}, Exited: func(zfs.Call) { commands.Add(1) }})
	if h.Number() == 0 {
		t.Skip("skipped: zfs-fuse has no channel programs")
	}
	const members, missing = 40, 7
	name := func(i int) string { return fmt.Sprint(pool, "/d", i) }
	for i := range members {
		ok(t, h.Create(t.Context(), name(i), nil, false))
	}
	h.TakeTurnsOfSets(pool)
	setAll := func(readOnly string, gone int) (ran int32) {
		mark := func(i int) string { return fmt.Sprint(`-x="'% `, readOnly, i) }
		var all sync.WaitGroup
		commands.Store(0)
		for i := range members {
			all.Go(func() {
				err := h.Set(t.Context(), name(i), map[string]string{"tarn:mark": mark(i), zfs.PropReadOnly: readOnly})
				if i == gone && !errors.Is(err, zfs.ErrNotExist) || i != gone && err != nil {
					t.Errorf("%s: %v", name(i), err)
				}
			})
		}
		all.Wait()
		ran = commands.Load()
		for i := range members {
			if d, err := h.Dataset(t.Context(), name(i)); i != gone && (d.Local("tarn:mark") != mark(i) || d.ReadOnly != (readOnly == "on")) {
				t.Errorf("after readonly=%s: %+v, %v", readOnly, d, err)
			}
		}
		return ran
	}
	if ran := setAll("on", -1) + setAll("off", -1); ran > members {
		t.Errorf("%d commands for %d sets", ran, 2*members)
	}
	ok(t, h.Destroy(t.Context(), name(missing)))
	setAll("on", missing)
	setAll("off", missing)
}

func TestSharedSetThatHangsHoldsUpNoOther(t *testing.T) {
	cfg, dir := fake(t, `[ "$*" != "set readonly=on p/stuck" ] || cat $dir/gate`)
	ok(t, syscall.Mkfifo(dir+"/gate", 0o600))
	h := openWith(t, cfg)
	h.TakeTurnsOfSets("p")
	closed := map[string]string{"t:a": "1", zfs.PropReadOnly: "on"}
	ended := make(chan error)
	go func() { ended <- h.Set(t.Context(), "p/stuck", closed) }()
	gate, err := os.OpenFile(dir+"/gate", os.O_WRONLY, 0) // returns when that command runs
	ok(t, err)
	ok(t, h.Set(t.Context(), "p/x", closed))
	ok(t, gate.Close())
	ok(t, <-ended)
}
