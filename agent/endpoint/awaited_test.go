package endpoint

import (
	"encoding/json"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/google/uuid"

	"tarn/agent/export"
)

func boot(t *testing.T, dir string) *awaited {
	t.Helper()
	a, err := openAwaited(dir)
	if err != nil {
		t.Fatal(err)
	}
	return a
}

func TestAwaitedExportsOutlastABoot(t *testing.T) {
	dir, id := t.TempDir(), uuid.NewString()
	root, member := export.Export{Mountpoint: "/srv", FSID: uuid.NewString()}, export.Export{Mountpoint: "/srv/ann", FSID: uuid.NewString()}
	a := boot(t, dir)
	a.add(id, root)
	a.add(id, member)
	a.drop(func(_ string, e export.Export) bool { return e.FSID == member.FSID })
	if got := boot(t, dir).fsids(id); len(got) != 1 || got[0] != root.FSID {
		t.Errorf("awaited are %v", got)
	}
	boot(t, dir).drop(func(string, export.Export) bool { return true })
	if left, _ := os.ReadDir(dir); len(left) > 0 {
		t.Errorf("%v is left", left)
	}
}

func TestAwaitedExportsOfEarlierReleasesAreTakenOver(t *testing.T) {
	dir, id := t.TempDir(), uuid.NewString()
	want := slices.Sorted(slices.Values([]string{uuid.NewString(), uuid.NewString()}))
	files := map[string][]byte{"damaged": []byte("{")}
	for _, fsid := range want {
		files[fsid], _ = json.Marshal(export.Export{Mountpoint: "/srv/" + fsid, FSID: fsid})
	}
	if err := os.Mkdir(filepath.Join(dir, id), 0o700); err != nil {
		t.Fatal(err)
	}
	for name, text := range files {
		if err := os.WriteFile(filepath.Join(dir, id, name+".export"), text, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	for range 2 {
		if got := slices.Sorted(slices.Values(boot(t, dir).fsids(id))); !slices.Equal(got, want) {
			t.Errorf("awaited are %v, want %v", got, want)
		}
	}
	if left, _ := os.ReadDir(filepath.Join(dir, id)); len(left) != 1 {
		t.Errorf("the files are %v", left)
	}
}

func TestARecordThatFailedIsSavedWithTheNextExport(t *testing.T) {
	dir, id, root := t.TempDir(), uuid.NewString(), export.Export{Mountpoint: "/srv", FSID: uuid.NewString()}
	a, obstacle := boot(t, dir), filepath.Join(dir, id)
	if err := os.WriteFile(obstacle, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	if a.add(id, root); len(a.fsids(id)) != 1 {
		t.Errorf("awaited are %v", a.fsids(id))
	}
	if err := os.Remove(obstacle); err != nil {
		t.Fatal(err)
	}
	a.add(id, root)
	if got := boot(t, dir).fsids(id); len(got) != 1 {
		t.Errorf("after a boot, awaited are %v", got)
	}
}

func TestLockHoldersEndWithTheProcess(t *testing.T) {
	dir, id := t.TempDir(), uuid.NewString()
	a := boot(t, dir)
	a.add(id, export.Export{Mountpoint: "/srv", FSID: uuid.NewString()})
	a.noteLockHolders(id, [][]byte{[]byte("client")})
	a.add(id, export.Export{Mountpoint: "/srv/ann", FSID: uuid.NewString()})
	all := boot(t, dir).list()
	if len(all) != 2 || slices.ContainsFunc(all, func(e export.Export) bool { return e.LockHolders != nil }) {
		t.Errorf("after a boot, awaited are %v", all)
	}
}
