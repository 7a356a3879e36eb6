package binds

import (
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"tarn/internal/mounts"
)

const (
	systemDisk = "1 0 8:1 / / rw - ext4 /dev/sda1 rw\n"
	ownMount   = "2 1 0:41 / /tank/media rw - zfs tank/media rw\n"
	bindMount  = "3 1 0:41 / /export rw - zfs tank/media rw\n"
	fstabLine  = "/tank/media /export none bind,nofail\n"
)

var media = []Dataset{{Name: "tank/media", Home: "/tank/media", Replica: "r"}}

func factsOf(boot string, event Event, table, fstab string) facts {
	host := Host{Mounts: mounts.Parse(systemDisk + table), Fstab: mounts.ParseFstab(fstab)}
	return facts{view: host.view(media), boot: boot, event: event, concerns: func(id string) bool { return id == "r" }}
}

// outcome says what becomes of /export, in the words of the manual.
func outcome(f facts, known record) string {
	all := f.revise(known)
	b, recorded := all["/export"]
	if !recorded {
		return "left alone"
	}
	return map[step]string{leave: "left alone", seal: "immutable", mount: "mounted", correct: "there"}[f.stepFor(b, all)]
}

func TestWantedBindMountsAreAsTheManualSays(t *testing.T) {
	manual, err := os.ReadFile("../../docs/use/exports.md")
	must(t, err)
	_, rows, _ := strings.Cut(string(manual), "| a bind mount that is missing |")
	rows, _, _ = strings.Cut(rows, "\n\n")
	removedIn := func(boot string) record { return factsOf(boot, Unbind, ownMount+bindMount, "").revise(nil) }
	restored := removedIn("now")["/export"]
	restored.Away, restored.Awaits = false, ""
	cases := map[string]struct {
		fstab string
		known record
	}{
		"is in `/etc/fstab`":                {fstab: fstabLine},
		"was removed by tarn in this boot":  {known: removedIn("now")},
		"was removed by tarn before a boot": {known: removedIn("earlier")},
		"was unmounted by you":              {known: record{"/export": restored}},
		"has lost its line in `/etc/fstab`": {known: factsOf("now", Unbind, ownMount+bindMount, fstabLine).revise(nil)},
	}
	for what, c := range cases {
		away, back := outcome(factsOf("now", Routine, "", c.fstab), c.known), outcome(factsOf("now", Rebind, ownMount, c.fstab), c.known)
		if row := fmt.Sprintf("| %s | %s | %s |", what, away, back); !strings.Contains(rows, row) {
			t.Errorf("the manual lacks the row %s", row)
		}
	}
	if n := strings.Count(rows, "\n") - 1; n != len(cases) {
		t.Errorf("the manual has %d rows", n)
	}
}

func TestNothingIsMountedWhileItsDatasetLeaves(t *testing.T) {
	for _, fstab := range []string{"", fstabLine} {
		removed := factsOf("now", Unbind, ownMount+bindMount, fstab).revise(nil)
		if got := outcome(factsOf("now", Routine, ownMount, fstab), removed); got != "immutable" {
			t.Errorf("after Unbind with %q: %s", fstab, got)
		}
		seen := factsOf("now", Routine, ownMount+bindMount, fstab).revise(nil)
		if got := outcome(factsOf("now", Routine, ownMount, fstab), seen); got != "left alone" {
			t.Errorf("amid a fence with %q: %s", fstab, got)
		}
	}
}

func TestRecordOfRelease09Opens(t *testing.T) {
	const text = `{"/export":{"replica":"r","dataset":"tank/media","dir":"/export","home":"/tank/media","inside":"/","options":"bind","seen":true%s}}`
	for _, c := range []struct {
		more    string
		written time.Time
		want    string
	}{
		{`,"away":true`, time.Now(), "mounted"},
		{`,"away":true`, time.Unix(1, 0), "left alone"},
		{``, time.Now(), "left alone"},
	} {
		file := t.TempDir() + "/" + recordFile
		must(t, os.WriteFile(file, fmt.Appendf(nil, text, c.more), 0o600), os.Chtimes(file, c.written, c.written))
		known, err := load(file, "now")
		if got := outcome(factsOf("now", Rebind, ownMount, ""), known); err != nil || got != c.want {
			t.Errorf("%+v: %s, %v", c, got, err)
		}
	}
}

func TestMountOfAServiceAddressIsNobodysBindMount(t *testing.T) {
	offered := "4 1 0:41 / " + mounts.EndpointRoot + "/a/addresses/r/tmpfs/media rw - zfs tank/media rw\n"
	if got := factsOf("now", Unbind, ownMount+offered+bindMount, "").revise(nil).sorted(); len(got) != 1 || got[0].Dir != "/export" {
		t.Errorf("recorded: %v", got)
	}
}

func TestGuestBelongsToTheReplicaThatItIsMountedIn(t *testing.T) {
	all := settleGuests([]Dataset{
		{Replica: "u", Home: "/tank/u"}, {Replica: "m", Home: "/tank/u/m"},
		{Replica: "m", Guest: true, Home: "/tank/u/cache"}, {Replica: "u", Guest: true, Home: "/data"},
	})
	if len(all) != 3 || all[2].Replica != "u" {
		t.Errorf("%+v", all)
	}
}

func TestMountsOfABootThatNeedAShare(t *testing.T) {
	links := map[string]string{"/data": "tank/media", "/srv/in": "/data/in", "/loop": "/loop", "/tank/media/out": "/etc", "/nas/in": "/data/in"}
	for line, want := range map[string]string{
		"/tank/media /export none bind":                                          "",
		"/tank/media/in /export none bind":                                       "/tank/media/in stops",
		"/tank/media/in /export none bind,nofail":                                "",
		"/tank/media/in /export none bind,nofail,fail":                           "/tank/media/in stops",
		"/tank/media/in /export none bind,noauto":                                "",
		"/tank/media/in /export none bind,x-systemd.wanted-by=a.service":         "",
		"/tank/media/in /export none bind,x-systemd.required-by=local-fs.target": "/tank/media/in stops",
		"/srv/in/a /export none bind":                                            "/tank/media/in/a stops",
		"/tank/media/out/a /export none bind":                                    "/tank/media/out/a stops",
		"/loop/a /export none bind":                                              "",
		"/nas/in/a /export none bind":                                            "",
		"/data/a.iso /mnt iso9660 loop":                                          "/tank/media/a.iso stops foreign",
		"/data/a.iso /mnt iso9660 loop,nofail":                                   "/tank/media/a.iso foreign",
		"/data/a.iso /mnt iso9660 loop,x-systemd.automount":                      "",
		"overlay /mnt overlay lowerdir=/usr:/tank/media/in":                      "/tank/media/in stops foreign",
		"/disk1=RW:/tank/media/in=NC /mnt fuse.mergerfs defaults":                "/tank/media/in stops foreign",
		"bindfs#/tank/media /mnt fuse defaults":                                  "/tank/media foreign",
		"tmpfs /data/tmp tmpfs defaults":                                         "/tank/media/tmp stops foreign",
		"tmpfs /tank/media/tmp tmpfs noauto,x-systemd.automount":                 "/tank/media/tmp stops foreign",
		"nas:/media /tank/media/nas nfs defaults":                                "/tank/media/nas foreign",
		"nas:/media /tank/media/nas fuse.sshfs defaults":                         "/tank/media/nas foreign",
		"/dev/sdb /tank/media/iscsi ext4 _netdev":                                "/tank/media/iscsi foreign",
		"nas:/tank/media/in /mnt fuse.sshfs defaults":                            "",
		"/tank/media/swap none swap sw":                                          "",
	} {
		table := mounts.Parse(systemDisk + ownMount + "5 1 0:50 / /nas rw - nfs4 nas:/ rw\n")
		var got []string
		for _, e := range (Host{Mounts: table, Fstab: mounts.ParseFstab(line), Link: func(name string) string { return links[name] }}).Early(media) {
			got = append(got, e.Path, map[bool]string{true: "stops"}[e.StopsBoot], map[bool]string{true: "foreign"}[e.Foreign])
		}
		if !slices.Equal(strings.Fields(strings.Join(got, " ")), strings.Fields(want)) {
			t.Errorf("%s: got %q, want %q", line, got, want)
		}
	}
}

func TestLinesAreRecognisedByWhereTheyLead(t *testing.T) {
	host := Host{
		Mounts: mounts.Parse(systemDisk), Fstab: mounts.ParseFstab("/data/in /export none bind\n/export/deep /jail none bind"),
		Link: func(name string) string { return map[string]string{"/data": "/tank/media"}[name] },
	}
	if got := host.Find(media); len(got) != 2 || got[0].Source() != "/tank/media/in" || got[1].Source() != "/tank/media/in/deep" {
		t.Errorf("%+v", got)
	}
}
