package treediff

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"

	tarnv1 "tarn/proto/tarn/v1"
	"tarn/zfs"
)

func mounted(name string, change ...func(*zfs.Dataset)) zfs.Dataset {
	d := zfs.Dataset{Name: name, Mounted: true, Mountpoint: "/" + name, CanMount: "on", User: map[string]zfs.Property{}}
	for _, f := range change {
		f(&d)
	}
	return d
}

func volume(name string, change ...func(*zfs.Dataset)) zfs.Dataset {
	d := mounted(name, change...)
	d.Volume, d.Mounted, d.Mountpoint, d.CanMount = true, false, "", ""
	return d
}

func has(property, value string) func(*zfs.Dataset) {
	return func(d *zfs.Dataset) { d.User[property] = zfs.Property{Value: value, Source: zfs.SourceLocal} }
}

// of marks a dataset as that of a replica.
func of(replica string) func(*zfs.Dataset) {
	return func(d *zfs.Dataset) {
		has("tarn:replica", replica)(d)
		has("tarn:place", "tarn")(d)
		has("tarn:role", "primary")(d)
	}
}

func input(datasets ...zfs.Dataset) Input {
	return Input{
		Root: "p/t", Base: "p/tarn", Tree: &tarnv1.Tree{}, Datasets: append([]zfs.Dataset{mounted("p/t")}, datasets...),
		Members: map[string]Member{}, Assigned: func(string) bool { return true },
	}
}

func found(survey *tarnv1.TreeSurvey) (names []string) {
	for _, d := range survey.GetFound() {
		names = append(names, d.GetName())
	}
	return names
}

func TestNoDatasetIsLeftOutSilently(t *testing.T) {
	for want, change := range map[string]func(*zfs.Dataset){
		"zfs change-key":            func(d *zfs.Dataset) { d.Encrypted, d.EncryptionRoot = true, "p/t" },
		"mountpoint=legacy":         func(d *zfs.Dataset) { d.Mountpoint = "" },
		"is not mounted":            func(d *zfs.Dataset) { d.Mounted = false },
		"is read-only":              func(d *zfs.Dataset) { d.ReadOnly = true },
		"shortest form":             func(d *zfs.Dataset) { d.Mountpoint = "/srv/x/" },
		"operating system":          func(d *zfs.Dataset) { d.Mountpoint = "/etc" },
		"of another share":          of("other"),
		"before the group moved":    func(d *zfs.Dataset) { d.GUID = 1 },
		"more than 185 bytes":       func(d *zfs.Dataset) { d.Name += strings.Repeat("x", 200) },
		"sharenfs=off 'p/t/a name'": func(d *zfs.Dataset) { d.Name = "p/t/a name" },
	} {
		unfit := mounted("p/t/a", change)
		in := input(unfit, mounted(unfit.Name+"/child"), mounted("p/t/b"))
		in.Properties, in.Predates = map[string]zfs.Properties{"p/t/a name": {"sharenfs": {Value: "on", Source: zfs.SourceLocal}}}, func(d zfs.Dataset) bool { return d.GUID == 1 }
		got, _ := Survey(in)
		if all := got.GetObstacles(); len(all) != 1 || !strings.Contains(all[0], want) || !slices.Equal(found(got), []string{"b"}) {
			t.Errorf("want one obstacle with %q, and b as a member: %v", want, got)
		}
	}
}

func TestExclusions(t *testing.T) {
	in := input(
		mounted("p/t/a"), mounted("p/t/a/cache"), mounted("p/t/a/cache/deep"), mounted("p/t/b", has("tarn:exclude", "Yes")),
		mounted("p/t/c", func(d *zfs.Dataset) { d.Mounted, d.CanMount = false, "off" }), mounted("p/t/c/cache", has("tarn:exclude", "off")),
		volume("p/t/disk"), volume("p/t/swap", has("tarn:exclude", "on")),
	)
	in.Tree.Exclude = []string{"*/cache"}
	got, _ := Survey(in)
	if !slices.Equal(found(got), []string{"a", "c/cache"}) || got.GetExcludedCount() != 4 || got.GetContainerCount() != 1 ||
		len(got.GetObstacles()) != 1 || !strings.Contains(got.GetObstacles()[0], "p/t/disk is a volume") {
		t.Error(got)
	}
}

func TestBackupTakesAllButOtherShares(t *testing.T) {
	in := input(
		volume("p/t/disk"), mounted("p/t/heir", func(d *zfs.Dataset) { d.Encrypted, d.EncryptionRoot = true, "p/t" }),
		mounted("p/t/hidden", func(d *zfs.Dataset) { d.Mounted, d.CanMount = false, "off" }), mounted("p/t/hidden/os", func(d *zfs.Dataset) { d.Mountpoint = "/" }),
		mounted("p/t/legacy", func(d *zfs.Dataset) { d.Mountpoint, d.ReadOnly = "", true }),
	)
	if got, _ := Survey(in); !got.GetFitsBackup() || len(got.GetFound()) > 0 {
		t.Errorf("as a tree that moves: %v", got)
	}
	in.Datasets = append(in.Datasets, mounted("p/t/new-copy"), mounted("p/t/share", of("other"), has("tarn:share", "its")), mounted("p/t/share/child"), volume("p/t/swap", has("tarn:exclude", "on")))
	in.Backup, in.Others = true, map[string]string{"p/t/new-copy": "copied"}
	if got, _ := Survey(in); !slices.Equal(found(got), []string{"disk", "heir", "hidden", "hidden/os", "legacy"}) || len(got.GetObstacles()) > 0 {
		t.Errorf("as a backup: %v", got)
	}
	var left []string
	got, _ := Survey(in)
	for _, d := range got.GetLeftOut() {
		left = append(left, fmt.Sprint(d.GetDataset(), " ", d.GetShareId() != ""))
	}
	if !slices.Equal(left, []string{"p/t/new-copy true", "p/t/share true", "p/t/share/child false", "p/t/swap false"}) {
		t.Errorf("left out: %q", left)
	}
}

func TestBackupOfAPoolCountsDatasetsAsideOnce(t *testing.T) {
	uses := func(n int64) func(*zfs.Dataset) { return func(d *zfs.Dataset) { d.Used = n } }
	in := input()
	in.Root, in.Backup = "p", true
	in.Datasets = []zfs.Dataset{
		mounted("p", uses(1000)), mounted("p/home", uses(700)),
		mounted("p/tarn", uses(200)), mounted("p/tarn/.divergent", uses(200)), mounted("p/tarn/.divergent/one", uses(200)),
		mounted("p/tarn-past", uses(30)), mounted("p/tarn-past/clone", uses(30)),
	}
	if got, _ := Survey(in); got.GetAsideBytes() != 230 || !slices.Equal(found(got), []string{"home"}) {
		t.Error(got)
	}
}

func TestMembersAreFoundByTheirMarks(t *testing.T) {
	in := input(mounted("p/out", of("out")), mounted("p/t/lost"), mounted("p/t/new name", of("renamed")), mounted("p/t/same", of("same")))
	for _, name := range []string{"out", "renamed", "same", "lost", "missing"} {
		in.Members[name] = Member{Lost: name == "lost", Assignment: &tarnv1.Assignment{
			ShareId: name, ReplicaId: name, MemberName: name, Dataset: "p/t/" + name, Established: true,
		}}
	}
	got, unseen := Survey(in)
	if !maps.Equal(got.GetRenamed(), map[string]string{"renamed": "new name"}) || !slices.Equal(got.GetDeparted(), []string{"lost"}) ||
		!slices.Equal(found(got), []string{"lost"}) || !slices.Equal(unseen, []string{"lost", "missing"}) {
		t.Error(got, unseen)
	}
	if all := strings.Join(got.GetObstacles(), "\n"); !strings.Contains(all, "p/out was moved out") || !strings.Contains(all, "p/t/missing is missing") {
		t.Error(all)
	}
}

func TestFilesInAContainerAreAProblemUntilTheyAreGivenUp(t *testing.T) {
	hidden := func(d *zfs.Dataset) { d.Mounted, d.CanMount = false, "off" }
	in := input(mounted("p/t/empty", hidden), mounted("p/t/full", hidden), mounted("p/t/full/child"), mounted("p/t/given-up", hidden, has("tarn:exclude", "files")))
	in.HasFiles = func(d zfs.Dataset) bool { return d.Name != "p/t/empty" }
	got, _ := Survey(in)
	if all := got.GetObstacles(); len(all) != 1 || !strings.Contains(all[0], "tarn:exclude=files p/t/full`") || !slices.Equal(found(got), []string{"full/child"}) {
		t.Errorf("want one obstacle for p/t/full, and its child as a member: %v", got)
	}
}

func TestNamesakeOfAMemberIsNamed(t *testing.T) {
	in := input(mounted("p/t/copied", of("r1")), mounted("p/t/namesake"))
	for id, name := range map[string]string{"r1": "copied", "r2": "namesake"} {
		in.Members[id] = Member{Assignment: &tarnv1.Assignment{ReplicaId: id, MemberName: name, Dataset: "p/t/" + name}}
	}
	var unmarked []string
	in.Unmarked = func(d zfs.Dataset) { unmarked = append(unmarked, d.Name) }
	if Survey(in); !slices.Equal(unmarked, []string{"p/t/namesake"}) {
		t.Errorf("unmarked are %v", unmarked)
	}
}
