package export

import (
	"errors"
	"maps"
	"net/netip"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"tarn/internal/mounts"
)

func TestDatasetsInsideAnOpenExportAreCovered(t *testing.T) {
	datasets := []string{"/t", "/t/a", "/t/a/x", "/t/b", "/tt"}
	for name, c := range map[string]struct{ open, closed, leaving, want string }{
		"nothing is open":        {closed: "/t", want: "/t"},
		"the top is open":        {open: "/t", want: "/t /t/a:cover /t/b:cover"},
		"a member is open, too":  {open: "/t /t/a", want: "/t /t/a /t/a/x:cover /t/b:cover"},
		"open in a closed one":   {open: "/t /t/a/x", want: "/t /t/a:cover:passage /t/a/x /t/b:cover"},
		"only a member is open":  {open: "/t/b", closed: "/t", want: "/t:passage /t/b"},
		"one is to be unmounted": {open: "/t", leaving: "/t/a", want: "/t /t/b:cover"},
	} {
		exports := arrangement{"/gone": {Mountpoint: "/gone", Cover: true}}
		for dir := range strings.FieldsSeq(c.open) {
			exports[dir] = Export{Mountpoint: dir, Clients: []Client{{}}}
		}
		for dir := range strings.FieldsSeq(c.closed) {
			exports[dir] = Export{Mountpoint: dir}
		}
		all := arrange(exports, datasets, func(dir string) bool { return dir == c.leaving })
		got := slices.Sorted(maps.Keys(all))
		for i, dir := range got {
			if all[dir].Cover {
				got[i] += ":cover"
			}
			if all[dir].Passage {
				got[i] += ":passage"
			}
		}
		if strings.Join(got, " ") != c.want {
			t.Errorf("%s: got %v, want %s", name, got, c.want)
		}
	}
}

func TestCoverAtAnAddressLiesInThePathOfItsShare(t *testing.T) {
	exports := arrangement{"/tank/srv": {Mountpoint: "/tank/srv", Name: "/dept", Clients: []Client{{}}}}
	if got := arrange(exports, []string{"/tank/srv/a/b"}, func(string) bool { return false })["/tank/srv/a/b"]; got.Name != "/dept/a/b" {
		t.Errorf("got %+v", got)
	}
}

func TestOnlyDatasetsAtTheirOwnMountpointsNeedCovers(t *testing.T) {
	got := datasetsIn(mounts.Table{
		{Device: "0:1", Root: "/", Dir: "/t/b", Type: "zfs", Source: "t/b"},
		{Device: "0:2", Root: "/", Dir: "/t/a", Type: "zfs", Source: "t/a"},
		{Device: "0:1", Root: "/", Dir: "/t/bind", Type: "zfs", Source: "t/b"},
		{Device: "0:3", Root: "/", Dir: "/t/a/.zfs/snapshot/s", Type: "zfs", Source: "t/a@s"},
		{Device: "0:4", Root: "/", Dir: "/t/proc", Type: "proc", Source: "proc"},
	})
	if !slices.Equal(got, []string{"/t/a", "/t/b"}) {
		t.Errorf("got %v", got)
	}
}

// checkCovers takes a tree in the pool a through the changes that open and close its datasets.
func checkCovers(t *testing.T, g *Ganesha, server netip.AddrPort, dir string) {
	t.Helper()
	create := func(name string) string {
		zfsCommand(t, "zfs", "create", name)
		return share(t, filepath.Join(dir, name))
	}
	top, hr, ann, keys := create("a/srv"), create("a/srv/hr"), create("a/srv/hr/ann"), create("a/srv/keys:1")
	const hrFSID, annFSID = "0198f0aa-1111-7222-8333-44445555aaaa", "0198f0aa-1111-7222-8333-44445555bbbb"
	anyone, client := rule("w", "127.0.0.5", rw), newClient(t, 4, "127.0.0.5", server)
	reads := func(step string, want ...string) {
		t.Helper()
		for _, m := range []string{top, hr, ann, keys} {
			if _, err := client.read(m + "/hello"); (err == nil) != slices.Contains(want, m) {
				t.Errorf("%s: reading %s gives %v", step, m, err)
			}
		}
	}
	cover := func(m string) {
		t.Helper()
		if err := g.Cover(t.Context(), m); err != nil {
			t.Fatal(err)
		}
	}
	mustApply(t, g, top, exportsOf(shareFSID, anyone), false)
	reads("only the top", top)
	client.mustNotWrite(hr + "/new")
	mustApply(t, g, hr, exportsOf(hrFSID, anyone), false)
	reads("a member is opened", top, hr)
	mustApply(t, g, ann, exportsOf(annFSID, anyone), false)
	cover(hr)
	reads("it is closed around an open one", top, ann)
	if names, err := client.list(hr); err != nil || strings.Contains(names, "hello") {
		t.Errorf("the closed member lists %q, %v", names, err)
	}
	client.mustNotWrite(hr + "/new")
	client.mustWrite(ann+"/new", "new")

	if err := kill(func() int { return ganeshaPID(g.runner.layout) }); err != nil {
		t.Fatal(err)
	}
	until(t, 2*time.Minute, func() error { _, err := client.read(top + "/hello"); return err })
	reads("the server has started again", top, ann)

	later := create("a/srv/later")
	until(t, time.Minute, func() error {
		if _, err := client.read(later + "/hello"); err == nil {
			return errors.New("a new dataset is served")
		}
		return nil
	})
	if all, _ := g.List(t.Context()); len(all) != 2 {
		t.Errorf("the list has covers: %v", all)
	}

	mustRemove(t, g, ann)
	cover(hr)
	reads("the inner one is closed, too", top)
	mustRemove(t, g, hr)
	zfsCommand(t, "zfs", "unmount", "a/srv/hr")
	zfsCommand(t, "zfs", "mount", "-a")
	cover(hr)
	reads("the member was mounted again", top)

	mustApply(t, g, ann, exportsOf(annFSID, anyone), false)
	reads("the inner one is opened again", top, ann)
	mustApply(t, g, hr, exportsOf(hrFSID, anyone), false)
	reads("so is the member", top, hr, ann)
	cover(hr)
	mustApply(t, g, top, exportsOf(shareFSID), false)
	reads("the top has no rules", ann)
	mustRemove(t, g, ann)
	mustRemove(t, g, top)
	zfsCommand(t, "zfs", "destroy", "-r", "a/srv")
}
