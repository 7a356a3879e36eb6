package zfs

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"tarn/internal/mounts"
)

// A slow search is seldom repeated. A former owner must not be fenced for the mounts that it had at the last one.
func TestSlowSearchReturnsNoMountThatHasEnded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		table := mounts.Parse("7 1 0:40 / /share rw - zfs tank/share rw\n8 1 0:41 / /data rw - zfs tank/guest rw\n" +
			"9 1 0:42 / /fenced rw - zfs tank/fenced ro\n10 1 0:43 / /read ro - zfs tank/read rw\n")
		searches := 0
		s := namespaceSearch{tableOf: func(int) mounts.Table { return table }, all: func() []namespace {
			searches++
			time.Sleep(time.Second)
			return []namespace{{7, table}}
		}}
		if got := s.writable([]string{"tank/share"}); !slices.Equal(got, []string{"tank/guest"}) {
			t.Errorf("it finds %v", got)
		}
		table = nil
		if got := s.writable(nil); len(got) > 0 || searches != 1 {
			t.Errorf("after the unmounts it finds %v, in %d searches", got, searches)
		}
	})
}
