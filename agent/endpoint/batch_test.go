package endpoint

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"sync"
	"testing"

	"github.com/google/uuid"
	"golang.org/x/sys/unix"

	"tarn/agent/export"
)

const treeSize = 100

// together calls do for each member of a tree while a save seems to run, and waits for all calls.
func together[T any](b *batch[T], lock sync.Locker, do func(member int)) {
	var calls sync.WaitGroup
	defer calls.Wait()
	lock.Lock()
	defer lock.Unlock()
	for i := range treeSize {
		calls.Go(func() { do(i) })
	}
	for waiting := 0; waiting < treeSize; runtime.Gosched() {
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
	var b batch[int]
	var lock sync.Mutex
	refused, saved := errors.New("refused"), 0
	together(&b, &lock, func(i int) {
		edit := func(sum *int) error {
			if i == 0 {
				return refused
			}
			*sum++
			return nil
		}
		if err := b.change(&lock, func() int { return saved }, edit, func(sum int) error { saved = sum; return nil }); (err != nil) != (i == 0) {
			t.Errorf("edit %d: %v", i, err)
		}
	})
	if saved != treeSize-1 {
		t.Errorf("%d edits were saved", saved)
	}
}

func TestAFailedSaveFailsAllItsEdits(t *testing.T) {
	var b batch[int]
	var lock sync.Mutex
	together(&b, &lock, func(i int) {
		err := b.change(&lock, func() int { return 0 }, func(*int) error { return nil }, func(int) error { return unix.ENOSPC })
		if !errors.Is(err, unix.ENOSPC) {
			t.Errorf("edit %d: %v", i, err)
		}
	})
}
