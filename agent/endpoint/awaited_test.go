package endpoint

import (
	"errors"
	"os"
	"testing"

	"github.com/google/uuid"

	"tarn/agent/export"
)

func TestAwaitedExportsOutlastABoot(t *testing.T) {
	dir, id := t.TempDir(), uuid.NewString()
	root, member := export.Export{Mountpoint: "/srv", FSID: uuid.NewString()}, export.Export{Mountpoint: "/srv/ann", FSID: uuid.NewString()}
	boot := func() *awaited {
		a, err := openAwaited(dir)
		if err != nil {
			t.Fatal(err)
		}
		return a
	}
	a := boot()
	err := errors.Join(a.add(id, root), a.add(id, member), a.drop(func(_ string, e export.Export) bool { return e.FSID == member.FSID }))
	if got := boot().fsids(id); err != nil || len(got) != 1 || got[0] != root.FSID {
		t.Errorf("awaited are %v: %v", got, err)
	}
	err = boot().drop(func(string, export.Export) bool { return true })
	if left, _ := os.ReadDir(dir); err != nil || len(left) > 0 {
		t.Errorf("%v is left: %v", left, err)
	}
}
