package inplace

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"tarn/zfs"
	"tarn/zfs/memzfs"
)

func must(t *testing.T, errs ...error) {
	t.Helper()
	if err := errors.Join(errs...); err != nil {
		t.Fatal(err)
	}
}

// host has the pool tank at dir/tank, and a helper.
func host(t *testing.T) (cfg Config, dir string) {
	dir, e := t.TempDir(), memzfs.New(1, "tank")
	must(t, os.Chmod(dir, 0o755), e.Set(t.Context(), "tank", map[string]string{zfs.PropMountpoint: dir + "/tank"}))
	for name, at := range map[string]string{"tank/db": "/var/lib/mydb", "tank/etc": "/etc/mine", "tank/tree/leaf": "none"} {
		must(t, e.Create(t.Context(), name, map[string]string{zfs.PropMountpoint: at}, true))
	}
	return Config{Dir: t.TempDir(), Engine: e, Bases: map[string]string{"tank/tarn": dir + "/tank/tarn"}, Unprivileged: true}, dir
}

func TestClaimsAreChecked(t *testing.T) {
	cfg, dir := host(t)
	must(t, os.MkdirAll(dir+"/tank/full/x", 0o755), os.Mkdir(dir+"/open", 0o755), os.Chmod(dir+"/open", 0o777), os.Symlink(dir+"/tank", dir+"/link"))
	s, err := Open(cfg)
	must(t, err, s.Claim(t.Context(), Place{Replica: "r", Dataset: "tank/a", Path: dir + "/a"}))
	for _, c := range []struct{ dataset, path, refusal string }{
		{"tank/b", dir + "/b", ""},
		{"tank/new/b c", "", ""},
		{"tank", "", "no dataset below a pool"},
		{"rpool/b", "", "no dataset below a pool"},
		{"tank/tarn/b", "", "where tarn keeps its own"},
		{"tank/a/b", "", "lie within each other"},
		{"tank/tree", "", "has others below it"},
		{"tank/b", dir + "/a/b", "overlaps"},
		{"tank/b", dir, "overlaps"},
		{"tank/b", dir + "/b/../../etc", "not a clean absolute path"},
		{"tank/b", dir + "/tank/full", "would hide the files"},
		{"tank/full/b", dir + "/b", "would hide the files"},
		{"tank/b", dir + "/open/b", "other users than root"},
		{"tank/b", dir + "/link/b", "is a link"},
		{"tank/b", "/etc/cron.hourly.d", "path of the operating system: give"},
		{"tank/etc", dir + "/b", "path of the operating system: give"},
		{"tank/etc/b", dir + "/b", "path of the operating system: give"},
		{"tank/db", "/var/lib/mydb", "tarn allow-dataset tank/db /var/lib/mydb"},
	} {
		err := s.Check(t.Context(), Place{Replica: "other", Dataset: c.dataset, Path: c.path})
		if why, _ := errors.AsType[Refusal](err); (err == nil) != (c.refusal == "") || !strings.Contains(why.Error(), c.refusal) {
			t.Errorf("%s at %q: %v, want %q", c.dataset, c.path, err, c.refusal)
		}
	}
}

func TestRootAllowsOneDatasetAtOnePath(t *testing.T) {
	cfg, dir := host(t)
	cfg.OnlyAllowed = true
	s, err := Open(cfg)
	must(t, err)
	for _, at := range []string{"/", "/etc/x", "/var", "/var/lib", "/var/lib/tarn-helper/x", "relative", filepath.Dir(cfg.Dir)} {
		if Allow(cfg.Dir, "tank/db", at, false) == nil {
			t.Errorf("%s is allowed", at)
		}
	}
	must(t, Allow(cfg.Dir, "tank/db", "/var/lib/mydb", false), s.Claim(t.Context(), Place{Replica: "r", Dataset: "tank/db", Path: "/var/lib/mydb"}))
	for _, p := range []Place{{Replica: "r", Dataset: "tank/db", Path: "/var/lib/other"}, {Replica: "s", Dataset: "tank/b", Path: dir + "/b"}} {
		if s.Claim(t.Context(), p) == nil {
			t.Errorf("%v is granted", p)
		}
	}
}

// TestClaimFollowsItsDataset swaps two names. Root needs to allow nothing again, and a stranger gains nothing.
func TestClaimFollowsItsDataset(t *testing.T) {
	cfg, dir := host(t)
	e, ctx := cfg.Engine.(*memzfs.Host), t.Context()
	cfg.OnlyAllowed = true
	s, err := Open(cfg)
	must(t, err, e.Create(ctx, "tank/b", nil, false), Allow(cfg.Dir, "tank/db", "/var/lib/mydb", false), Allow(cfg.Dir, "tank/b", dir+"/tank/b", false))
	must(t, s.Claim(ctx, Place{Replica: "r", Dataset: "tank/db", Path: "/var/lib/mydb"}), s.Claim(ctx, Place{Replica: "s", Dataset: "tank/b", Path: ""}))
	before, _ := s.Of("tank/b")
	must(t, e.Set(ctx, "tank/b", map[string]string{zfs.PropCanMount: "noauto"}), e.Unmount(ctx, "tank/b", false), e.Unmount(ctx, "tank/db", false))
	must(t, e.Rename(ctx, "tank/b", "tank/c"), e.Rename(ctx, "tank/db", "tank/b"))
	must(t, s.Claim(ctx, Place{Replica: "r", Dataset: "tank/b", Path: "/var/lib/mydb"}), s.Claim(ctx, Place{Replica: "s", Dataset: "tank/c", Path: ""}))
	if after, _ := s.Of("tank/c"); !slices.Equal(after.Original, before.Original) || filepath.Base(after.Found) != "c" {
		t.Errorf("the record was %v, and is %v", before, after)
	}
	if s.Claim(ctx, Place{Replica: "s", Dataset: "tank/etc", Path: ""}) == nil {
		t.Error("a claim has moved to another dataset")
	}
}

func TestRecordEndsWithItsReplica(t *testing.T) {
	cfg, dir := host(t)
	s, err := Open(cfg)
	must(t, err, s.Claim(t.Context(), Place{Replica: "r", Dataset: "tank/new/a", Path: dir + "/a"}))
	parent, err := cfg.Engine.Get(t.Context(), "tank/new", zfs.PropCanMount)
	if name, _, _ := Recorded(cfg.Dir, "r"); err != nil || parent[zfs.PropCanMount].Value != "off" || name != "tank/new/a" {
		t.Errorf("the parent has %v (%v), the record %v", parent, err, s.records())
	}
	s, err = Open(cfg)
	must(t, err, s.Release(t.Context(), "r"))
	if _, ok, err := Recorded(cfg.Dir, "r"); ok || err != nil || len(s.Paths()) > 0 {
		t.Errorf("the record still has %v (%v)", s.records(), err)
	}
}
