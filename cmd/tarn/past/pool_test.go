package past

import (
	"errors"
	"fmt"
	"log/slog"
	"os"
	"os/exec"
	"strings"
	"testing"
	"time"

	"tarn/cmd/tarn/command"
	"tarn/internal/testenv"
	"tarn/zfs"
	"tarn/zfs/dirzfs"
	"tarn/zfs/zfstest/realzfs"
)

func TestMain(m *testing.M) { os.Exit(realzfs.Main(m)) }

// pool is a real pool with the share $P/home at $D, and its member ann.
type pool struct {
	t    *testing.T
	name string
	dir  string
}

func newPool(t *testing.T) pool {
	if testing.Short() {
		t.Skip("skipped: needs a pool; run make suite-race")
	}
	dir := t.TempDir() + "/home"
	p := pool{t, realzfs.NewPool(t, 512).Name, dir}
	p.sh("zfs create -o mountpoint=$D -o tarn:share=1 $P/home; zfs create -o tarn:share=2 $P/home/ann")
	if realzfs.Kernel() {
		p.sh("zfs set acltype=posix xattr=sa $P/home")
	}
	return p
}

func (p pool) sh(script string) string {
	p.t.Helper()
	return shell(p.t, "/", fmt.Sprintf("P=%s D=%s; %s", p.name, p.dir, script))
}

// unmount unmounts both datasets. zfs-fuse takes a moment to see that their files are closed.
func (p pool) unmount() {
	p.sh("for d in $P/home/ann $P/home; do for i in $(seq 100); do ! zfs unmount $d || break; done; done; ! grep $P/home /proc/mounts")
}

func (p pool) leftovers() string {
	return p.sh("zfs list -rH -o name $P | grep tarn-file || :; grep -E \"$P/(home.*@|tarn-file)\" /proc/mounts || :")
}

func TestOnPool(t *testing.T) {
	p := newPool(t)
	everything(t, p.dir+"/ann")
	want := describe(t, p.dir+"/ann/d")
	p.sh("echo top >$D/f; zfs snapshot -r $P/home@good; rm -r $D/ann/d; zfs snapshot $P/home/ann@bad")
	_, err := restore(t, p.dir+"/ann/d", "", false)
	must(t, err)
	equal(t, describe(t, p.dir+"/ann/d"), want)

	p.sh("zfs snapshot $P/home/ann@again")
	p.unmount()
	_, err = restore(t, p.dir+"/ann/d", "", false)
	refused(t, err, command.ExitUsage, "only a copy")
	to := t.TempDir()
	_, err = restore(t, p.dir, to, false)
	must(t, err)
	equal(t, describe(t, to+"/home/ann/d"), want)
	equal(t, shell(t, to, "cat home/f"), "top")
	equal(t, p.leftovers(), "")
}

func TestLocalCopyHasOlderStates(t *testing.T) {
	p := newPool(t)
	p.sh(`echo old >$D/f; zfs snapshot $P/home@old; zfs send $P/home@old | zfs receive -u $P/usb; zfs set tarn:share=1 $P/usb
		rm $D/f; zfs snapshot $P/home@new; for i in $(seq 100); do ! zfs destroy $P/home@old || break; done`)
	_, err := restore(t, p.dir+"/f", "", false)
	must(t, err)
	equal(t, p.sh("cat $D/f"), "old")
}

// TestKernelFiles has the cases that zfs-fuse lacks, and logs the time of a history beside that of stat.
func TestKernelFiles(t *testing.T) {
	if !realzfs.Kernel() {
		t.Skip("skipped: needs the kernel's ZFS; run make suite-kernel-file")
	}
	p := newPool(t)
	p.sh("mkdir $D/own; for i in $(seq 160); do echo $i >$D/other; [ $((i % 40)) != 1 ] || echo $i >$D/own/f; zfs snapshot $P/home@$i; done; rm $D/own/f")
	begun, tree := time.Now(), open(t, p.dir+"/own/f")
	all, err := tree.Versions(t.Context())
	must(t, err)
	must(t, tree.Close())
	ours := time.Since(begun)
	equal(t, len(all), 4)
	equal(t, p.leftovers(), "")
	begun = time.Now()
	p.sh("stat $D/.zfs/snapshot/*/own/f")
	t.Logf("160 states: the history took %s and read %d; stat took %s", ours, tree.Progress.States.Load(), time.Since(begun))

	p.sh(`echo passphrase >$D/key; zfs create -o encryption=on -o keyformat=passphrase -o keylocation=file://$D/key -o tarn:share=3 $P/home/safe
		zfs snapshot $P/home/safe@one; zfs unmount $P/home/safe; zfs unload-key $P/home/safe`)
	_, err = Open(t.Context(), p.dir+"/safe/f", nil)
	refused(t, err, command.ExitRefused, "its key is not loaded")
}

func TestOnEmbeddedStorage(t *testing.T) {
	dir := t.TempDir()
	h, err := dirzfs.Open(dirzfs.Config{Pools: []dirzfs.Pool{{Name: "tank", Dir: dir}}, Logger: slog.New(slog.DiscardHandler)})
	must(t, err)
	defer func() { must(t, h.Close()) }()
	must(t, h.Create(t.Context(), "tank/home", map[string]string{zfs.PropCanMount: "on"}, false))
	must(t, h.Mount(t.Context(), "tank/home"))
	home := dir + "/mnt/tank/home"
	for i, script := range []string{"mkdir -p d/sub; echo one >d/sub/f", "touch other", "echo three >d/sub/f", "rm -r d"} {
		shell(t, home, script)
		must(t, h.Snapshot(t.Context(), fmt.Sprint("tank/home@", i)))
	}
	all, err := open(t, home+"/d/sub/f").Versions(t.Context())
	must(t, err)
	equal(t, len(all), 2)
	_, err = restore(t, home+"/d", "", false)
	must(t, err)
	equal(t, shell(t, home, "cat d/sub/f"), "three")
}

// TestPreviousVersions gives Samba the settings of the manual, and reads an earlier version as Windows does.
func TestPreviousVersions(t *testing.T) {
	if testing.Short() {
		t.Skip("skipped: needs Samba; run make suite-race")
	}
	testenv.Root(t)
	testenv.Programs(t, "smbd", "smbclient", "unshare", "ip")
	page, err := os.ReadFile("../../../docs/use/getting-data-back.md")
	must(t, err)
	_, settings, _ := strings.Cut(string(page), "```ini\n")
	settings, _, _ = strings.Cut(settings, "```")
	s, state := newShare(t), t.TempDir()
	s.after(1, "mkdir ann; echo one >f")
	s.after(2, "echo two >f")
	s.sh("echo now >f; mkdir -p ann/.zfs/snapshot .zfs/snapshot/tarn-user-1")
	ann := share{t, s.dir + "/ann"}
	ann.after(3, "echo member >g")
	conf := "[global]\nmap to guest = bad user\nguest account = root\ninterfaces = lo\nbind interfaces only = yes\n"
	for _, key := range []string{"private dir", "lock directory", "state directory", "cache directory", "pid directory", "ncalrpc dir"} {
		conf += key + " = " + state + "\n"
	}
	must(t, os.WriteFile(state+"/smb.conf", []byte(conf+strings.Replace(settings, "/tank/home", s.dir, 1)+"guest ok = yes\n"), 0o644))
	out, err := exec.CommandContext(t.Context(), "unshare", "--net", "--pid", "--fork", "--kill-child", "sh", "-ec", `cd $0; ip link set lo up; smbd -s smb.conf -l .
		ask() { smbclient -s smb.conf -N //127.0.0.1/home -c "$1"; }; for i in $(seq 500); do ! ask ls >/dev/null 2>&1 || break; done
		ask 'allinfo f; get @GMT-2020.01.01-01.00.00/f -; get @GMT-2020.01.01-02.00.00/f -'; ask 'allinfo ann/g; get @GMT-2020.01.01-03.00.00/ann/g -'`, state).CombinedOutput()
	for _, want := range []string{"@GMT-2020.01.01-01.00.00\n", "@GMT-2020.01.01-02.00.00\n", "@GMT-2020.01.01-03.00.00\n", "one\n", "two\n", "member\n"} {
		if err != nil || !strings.Contains(string(out), want) {
			t.Fatalf("%v, want %q in:\n%s", err, want, out)
		}
	}
}

func TestDestroyedMember(t *testing.T) {
	p := newPool(t)
	p.sh(`echo mine >$D/ann/f; zfs snapshot -r $P/home@good; for i in $(seq 100); do ! zfs unmount $P/home/ann || break; done
		for i in $(seq 2000); do ! zfs rename $P/home/ann $P/aside || break; done # zfs-fuse is busy for a moment after an unmount
		zfs set mountpoint=none $P/aside; mkdir -p $D/ann
		for mark in former=$P/home/ann reason=left_group since=$(date -u -d 1hour +%FT%TZ); do zfs set tarn:$mark $P/aside; done`)
	to := t.TempDir()
	for _, c := range []struct{ path, to, file string }{{p.dir, to + "/all", to + "/all/ann/f"}, {p.dir + "/ann/f", to, to + "/f"}, {p.dir, "", p.dir + "/ann/f"}} {
		tree := open(t, c.path)
		m, err := tree.At("good", time.Time{})
		must(t, err)
		done, err := tree.Restore(t.Context(), m, c.to, false)
		must(t, errors.Join(err, errors.Join(done.Unread...), tree.Close()))
		equal(t, p.sh("cat "+c.file), "mine")
		equal(t, done.AsOf, m.Time)
	}
	p.sh("rm $D/ann/f")
	_, err := restore(t, p.dir+"/ann", "", false)
	must(t, err)
	equal(t, p.sh("cat $D/ann/f"), "mine")
	p.sh("zfs set tarn:since=2020-01-01T00:00:00Z $P/aside; echo plain >$D/ann/f; zfs snapshot $P/home@later; rm -r $D/ann")
	_, err = restore(t, p.dir+"/ann", "", false)
	must(t, err)
	equal(t, p.sh("cat $D/ann/f"), "plain")
}

func TestBelowABindMount(t *testing.T) {
	p, bound := newPool(t), t.TempDir()
	p.sh("mkdir $D/www; echo one >$D/www/f; zfs snapshot $P/home@good; rm $D/www/f; mount --bind $D/www " + bound)
	t.Cleanup(func() { p.sh("umount " + bound) })
	_, err := restore(t, bound+"/f", "", false)
	must(t, err)
	equal(t, shell(t, bound, "cat f"), "one")
}

func TestFileThatOnlyADivergentCopyHas(t *testing.T) {
	p := newPool(t)
	p.sh(`zfs snapshot $P/home@kept; zfs send $P/home@kept | zfs receive -u $P/aside; zfs set mountpoint=$D.aside $P/aside
		zfs mount $P/aside || :; sleep 1; echo undone >$D.aside/f; zfs snapshot $P/aside@undone
		for i in $(seq 100); do ! zfs unmount $P/aside || break; done
		for mark in share=1 reason=revert since=$(date -u -d 1hour +%FT%TZ); do zfs set tarn:$mark $P/aside; done`)
	_, err := restore(t, p.dir+"/f", "", false)
	refused(t, err, command.ExitNotFound, "only in data that were put aside")
	tree := open(t, p.dir+"/f")
	_, err = tree.Restore(t.Context(), Moment{Time: time.Now()}, "", false)
	refused(t, err, command.ExitNotFound, "only in data that were put aside")
	_, err = restore(t, p.dir+"/never", "", false)
	refused(t, err, command.ExitNotFound, "no state on this machine has")

	_, err = restore(t, "/"+p.name+"/aside/f", p.dir, false) // as the error advises
	must(t, err)
	equal(t, p.sh("cat $D/f"), "undone")
}
