package zfs

import (
	"context"
	"slices"
	"testing"
	"testing/synctest"
	"time"
)

func TestProcessThatHangsHidesNoOtherWriter(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var visits processVisits
		release, seen := make(chan struct{}), make(chan int, 16)
		search := func() error {
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			defer cancel()
			return visits.visit(ctx, slices.Values([]int{1, 2, 3}), func(pid int) {
				if pid == 1 {
					<-release
				}
				seen <- pid
			})
		}
		for round := 1; round <= 2; round++ {
			if err := search(); err == nil || len(seen) != 2*round {
				t.Errorf("round %d: %v after %d visits", round, err, len(seen))
			}
		}
		close(release)
		synctest.Wait()
		if err := search(); err != nil || len(seen) != 8 {
			t.Errorf("at last: %v after %d visits", err, len(seen))
		}
	})
}
