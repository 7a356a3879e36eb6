package endpoint

import (
	"errors"
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"runtime"
	"sync"
	"testing"

	"github.com/google/uuid"
	"golang.org/x/sys/unix"

	"tarn/agent/export"
	"tarn/agent/netns"
)

const treeSize = 100

// together calls do for each member of a tree while a save seems to run, and waits for all calls.
func together(b *batch, lock sync.Locker, do func(member int)) {
	var calls sync.WaitGroup
	defer calls.Wait()
	lock.Lock()
	defer lock.Unlock()
	for i := range treeSize {
		calls.Go(func() { do(i) })
	}
	b.awaitEdits(treeSize)
}

func (b *batch) awaitEdits(n int) {
	for waiting := 0; waiting < n; runtime.Gosched() {
		b.mu.Lock()
		waiting = len(b.waiting)
		b.mu.Unlock()
	}
}

// savesIn counts the files that do replaces in dir. Each takes two syncs.
func savesIn(t *testing.T, dir string, do func()) (saves int) {
	t.Helper()
	watch, err := unix.InotifyInit1(unix.IN_CLOEXEC | unix.IN_NONBLOCK)
	if err = errors.Join(err, os.MkdirAll(dir, 0o700)); err != nil {
		t.Fatal(err)
	}
	defer unix.Close(watch)
	if _, err := unix.InotifyAddWatch(watch, dir, unix.IN_MOVED_FROM); err != nil { // these names differ, so no events are merged
		t.Fatal(err)
	}
	do()
	event := make([]byte, unix.SizeofInotifyEvent+32) // room for one
	for n, _ := unix.Read(watch, event); n > 0; n, _ = unix.Read(watch, event) {
		saves++
	}
	return saves
}

func TestTheMembersOfATreeShareTheSavesOfAPause(t *testing.T) {
	id := uuid.NewString()
	a := boot(t, t.TempDir())
	saves := savesIn(t, a.dirOf(id), func() {
		together(&a.changes, &a.mu, func(i int) { a.add(id, export.Export{Mountpoint: fmt.Sprint("/srv/", i), FSID: uuid.NewString()}) })
	})
	if recorded := len(boot(t, a.dir).fsids(id)); saves != 1 || recorded != treeSize {
		t.Errorf("%d saves have recorded %d exports", saves, recorded)
	}

	e := &endpoint{dir: filepath.Join(t.TempDir(), id)}
	all := state{Members: map[string]member{"/srv": {}}}
	for i := range treeSize {
		all.Members[fmt.Sprint("/srv/", i)] = member{Inner: true}
	}
	e.known.Store(&all)
	saves = savesIn(t, e.dir, func() {
		together(&e.changes, &e.mu, func(i int) {
			if err := e.forget(t.Context(), fmt.Sprint("/srv/", i)); err != nil {
				t.Error(err)
			}
		})
	})
	if err := e.load(); err != nil || saves != 1 || len(e.state().Members) != 1 {
		t.Errorf("%d saves have left %v: %v", saves, e.state().Members, err)
	}
}

func TestAFailedEditFailsAlone(t *testing.T) {
	e, refused := &endpoint{dir: t.TempDir()}, errors.New("refused")
	together(&e.changes, &e.mu, func(i int) {
		err := e.change(t.Context(), func(s *state) error {
			if i == 0 {
				return refused
			}
			s.Members[fmt.Sprint(i)] = member{}
			return nil
		})
		if (err != nil) != (i == 0) {
			t.Errorf("edit %d: %v", i, err)
		}
	})
	if saved := len(e.state().Members); saved != treeSize-1 {
		t.Errorf("%d edits were saved", saved)
	}
}

func TestAFailedSaveUndoesAllItsEdits(t *testing.T) {
	e := &endpoint{dir: filepath.Join(os.DevNull, "endpoint")}
	together(&e.changes, &e.mu, func(i int) {
		if e.change(t.Context(), func(s *state) error { s.Members[fmt.Sprint(i)] = member{}; return nil }) == nil {
			t.Errorf("edit %d has not failed", i)
		}
	})
	if left := e.state().Members; len(left) > 0 {
		t.Errorf("the members are %v", left)
	}
}

// Its server would keep the former address.
func TestAnEndpointEndsWithItsLastMemberAlthoughAnotherJoins(t *testing.T) {
	e := &endpoint{dir: t.TempDir()}
	at := func(address string) netns.Attachment {
		return netns.Attachment{Namespace: namespaceIn(e.dir), Address: netip.MustParsePrefix(address), InHost: true}
	}
	e.known.Store(&state{Attachment: at("127.0.0.10/8"), Members: map[string]member{"/srv/ann": {Inner: true}}})
	var left, joined error
	var calls sync.WaitGroup
	e.mu.Lock()
	calls.Go(func() { left = e.forget(t.Context(), "/srv/ann") })
	e.changes.awaitEdits(1)
	calls.Go(func() { _, joined = e.join(t.Context(), at("127.0.0.20/8"), 0, "/srv", member{}) })
	e.changes.awaitEdits(2)
	e.mu.Unlock()
	if calls.Wait(); left != nil || !errors.Is(joined, errClosed) || !e.closed.Load() {
		t.Errorf("leave: %v; join: %v; closed: %v", left, joined, e.closed.Load())
	}
}

func TestNoEditIsLostBetweenBatches(t *testing.T) {
	e := &endpoint{dir: t.TempDir()}
	var calls sync.WaitGroup
	for i := range 8 {
		calls.Go(func() {
			for j := range 25 {
				name := fmt.Sprint(i, "/", j)
				err := e.change(t.Context(), func(s *state) error { s.Members[name] = member{}; return nil })
				if _, saved := e.state().Members[name]; err != nil || !saved {
					t.Errorf("%s: saved %v, %v", name, saved, err)
				}
			}
		})
	}
	calls.Wait()
}
