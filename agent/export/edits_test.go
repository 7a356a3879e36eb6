package export

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

var errRefused = errors.New("refused")

// tableOfOne rests, as after a write for several edits.
func tableOfOne(t *testing.T) *sharedTable {
	t.Helper()
	empty, err := openTable(filepath.Join(t.TempDir(), "exports.json"))
	if err != nil {
		t.Fatal(err)
	}
	s := &sharedTable{table: empty}
	if err := s.edit(func() error { return s.put(Export{Mountpoint: "/first"}) }, nil); err != nil {
		t.Fatal(err)
	}
	s.restUntil = time.Now().Add(longestRest)
	return s
}

// putTogether makes ten edits at the same time. The first of them is refused.
func putTogether(s *sharedTable, enforce func() error) []error {
	errs := make([]error, 10)
	var all sync.WaitGroup
	for i := range errs {
		all.Go(func() {
			errs[i] = s.edit(func() error {
				if i == 0 {
					return errRefused
				}
				return s.put(Export{Mountpoint: fmt.Sprint("/", i)})
			}, enforce)
		})
	}
	all.Wait()
	return errs
}

func TestEditsShareOneWrite(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, enforced := tableOfOne(t), 0
		errs := putTogether(s, func() error {
			enforced++
			if stored, err := readTable(s.file); err != nil || len(stored) != 10 {
				t.Errorf("an edit is enforced with %d exports on disk, want all 10: %v", len(stored), err)
			}
			return nil
		})
		if !errors.Is(errs[0], errRefused) || errors.Join(errs[1:]...) != nil || enforced != 9 {
			t.Errorf("%d edits were enforced, want 9 and one refusal: %v", enforced, errs)
		}
	})
}

func TestFailedWriteUndoesItsEdits(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := tableOfOne(t)
		if err := os.RemoveAll(filepath.Dir(s.file)); err != nil {
			t.Fatal(err)
		}
		same := make(chan error)
		go func() { same <- s.edit(func() error { return s.put(Export{Mountpoint: "/first"}) }, nil) }()
		errs := putTogether(s, func() error { t.Error("an edit is enforced that is not on disk"); return nil })
		if err := <-same; err != nil {
			t.Errorf("an edit that needs no write ended with %v", err)
		}
		for _, err := range errs[1:] {
			if !errors.Is(err, os.ErrNotExist) {
				t.Errorf("an edit ended with %v", err)
			}
		}
		if left := s.exports(); len(left) != 1 {
			t.Errorf("the table has %v", left)
		}
	})
}

// TestEditsInARowDoNotRest: an agent that stops removes its exports one after the other.
func TestEditsInARowDoNotRest(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := tableOfOne(t)
		for i := range 5 {
			begun := time.Now()
			err := s.edit(func() error { return s.put(Export{Mountpoint: fmt.Sprint("/", i)}) }, nil)
			if waited := time.Since(begun); err != nil || i > 0 && waited > 0 {
				t.Errorf("edit %d waited for %s: %v", i, waited, err)
			}
		}
	})
}
