package zfstest

import (
	"context"
	"errors"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"tarn/zfs"
)

func digestTests() map[string]func(*testing.T, *suite) {
	return map[string]func(*testing.T, *suite){
		"differences": testDigestsDiffer,
		"ended":       testDigestsEnd,
	}
}

// digests returns those of a snapshot by object.
func (s *suite) digests(t *testing.T, snapshot string) map[uint64]zfs.Digest {
	t.Helper()
	all, last := map[uint64]zfs.Digest{}, uint64(0)
	for d, err := range s.Host.Digests(t.Context(), zfs.DigestRequest{Snapshot: s.version(t, snapshot), Read: func(int) error { return nil }}) {
		ok(t, err)
		if d.Object <= last {
			t.Fatalf("object %d follows object %d", d.Object, last)
		}
		all[d.Object], last = d, d.Object
	}
	return all
}

// differing returns the objects that two snapshots do not have alike.
func (s *suite) differing(t *testing.T, a, b string) (objects []uint64) {
	t.Helper()
	first, second := s.digests(t, a), s.digests(t, b)
	both := maps.Clone(first)
	maps.Copy(both, second)
	for object := range both {
		if first[object].Like(second[object]) != zfs.Same {
			objects = append(objects, object)
		}
	}
	return objects
}

// testDigestsDiffer: a copy has the digests of its source, and each change shows in the file that it was made in.
func testDigestsDiffer(t *testing.T, s *suite) {
	ds, dir := s.create(t, "compared")
	file := filepath.Join(dir, "d", "file")
	ok(t, os.Mkdir(filepath.Dir(file), 0o755))
	data := random(300 << 10)
	writeFile(t, file, data)
	writeFile(t, filepath.Join(dir, "other"), random(10))
	s.snap(t, ds+"@0")
	s.transfer(t, ds, "", "0", s.Target+"/compared@0")
	before := "0"
	for _, change := range []struct {
		name string
		make func()
		path string
	}{
		{"byte", func() { overwrite(t, file, 200<<10, []byte{^data[200<<10]}) }, "/d/file"},
		{"mode", func() { ok(t, os.Chmod(file, 0o600)) }, "/d/file"},
		{"missing", func() { ok(t, os.Remove(file)) }, "/d"},
	} {
		change.make()
		s.snap(t, ds+"@"+change.name)
		s.transfer(t, ds, "@"+before, change.name, s.Target+"/compared@"+change.name)
		if objects := s.differing(t, ds+"@"+change.name, s.Target+"/compared@"+change.name); len(objects) > 0 {
			t.Errorf("%s: the copy differs in objects %v", change.name, objects)
		}
		paths, err := s.Host.Paths(t.Context(), ds, s.differing(t, ds+"@"+change.name, s.Target+"/compared@"+before))
		if ok(t, err); !slices.Equal(paths, []string{change.path}) {
			t.Errorf("%s: the difference is in %q, want %s", change.name, paths, change.path)
		}
		before = change.name
	}
}

// testDigestsEnd: a list that is not whole ends with an error, and leaves the snapshot free.
func testDigestsEnd(t *testing.T, s *suite) {
	ds, dir := s.create(t, "ended")
	writeFile(t, filepath.Join(dir, "file"), random(8<<20))
	s.snap(t, ds+"@0")
	v := s.version(t, ds+"@0")
	end := func(ctx context.Context, v zfs.Version, read func(int) error) (last error) {
		for _, last = range s.Host.Digests(ctx, zfs.DigestRequest{Snapshot: v, Read: read}) {
		}
		return last
	}
	enough := errors.New("enough")
	if err := end(t.Context(), v, func(int) error { return enough }); !errors.Is(err, enough) {
		t.Errorf("the reader's error became %v", err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	if err := end(ctx, v, func(int) error { cancel(); return nil }); !errors.Is(err, context.Canceled) {
		t.Errorf("the end of the context became %v", err)
	}
	v.GUID++
	fails(t, end(t.Context(), v, func(int) error { return nil }), zfs.ErrNotExist)
	ok(t, s.Host.DestroySnapshots(t.Context(), ds, "0"))
}
