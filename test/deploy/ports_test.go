package deploy

import (
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"tarn/internal/testenv"
)

func needPorts(t *testing.T, programs ...string) {
	inSuite(t, "ports")
	testenv.Programs(t, programs...)
}

// The server is Debian, whose rpm knows of no installed systemd: hence --nodeps.
func TestRPM(t *testing.T) {
	needPorts(t, "rpm", "zfs-fuse", "ganesha.nfsd", "nfs-cp")
	s := newSite(t, nil, "")
	v := s.boot("s1", 1, true)
	build := func(arguments ...string) string {
		dir := t.TempDir()
		run(t, "make", append([]string{"-C", tree, "rpm", "DIST=" + dir}, arguments...)...)
		return v.copyIn([]string{strings.TrimSpace(run(t, "find", dir, "-name", "*.rpm"))})[0]
	}
	former, present := build("VERSION=0.9.0"), build()
	v.sh("rpm --install --nodeps " + former + "; rpm --verify --nodeps tarn; ! systemctl is-enabled tarn-agent")
	v.sh("tarn setup --pool tank; zfs create tank/home; chmod 777 /tank/home; echo old >/tank/home/old")
	v.sh("truncate -s 8G /var/usb; zpool create usb /var/usb; tarn setup --pool usb; tarn replicate tank/home --to s1#usb --allow 192.0.2.0/24")
	v.takesWrites(home)
	v.servesThrough("an upgrade by rpm", home, func() { v.sh("rpm --upgrade --nodeps " + present) })
	s.says(v.sh("systemctl is-enabled tarn-agent; tarn doctor; tarn host show s1 -o json"), strings.TrimSpace(run(t, "cat", tree+"/cmd/tarn/VERSION")))

	s.says(v.sh("rpm --erase tarn"), "zfs mount 'tank/home'")
	v.sh("test ! -e /usr/bin/tarn -a -s /etc/tarn/agent.toml -a -s /var/lib/tarn/pki/ca.key; ! pgrep -x tarn")
	v.sh("zfs mount tank/home; grep old /tank/home/old")
}

// The demo starts its own program again, so the kernel has to call the emulator. A user namespace has its own table of
// formats since Linux 6.7, which leaves that of the machine alone.
func TestDemoOnARM64(t *testing.T) {
	needPorts(t, "qemu-aarch64-static")
	program := filepath.Join(t.TempDir(), "tarn")
	run(t, "env", "GOARCH=arm64", "make", "-C", tree, "build", "TARN="+program)
	demo := exec.CommandContext(t.Context(), "sh", "-ec", `ip link set lo up
		mount -t binfmt_misc none /proc/sys/fs/binfmt_misc
		cat /usr/lib/binfmt.d/qemu-aarch64.conf >/proc/sys/fs/binfmt_misc/register
		"$0" version; "$0" demo --pace 5`, program)
	ids := []syscall.SysProcIDMap{{Size: 1 << 16}} // the NFS server acts as its clients' users
	demo.SysProcAttr = &syscall.SysProcAttr{
		Cloneflags: syscall.CLONE_NEWUSER | syscall.CLONE_NEWNS | syscall.CLONE_NEWNET, UidMappings: ids, GidMappings: ids, GidMappingsEnableSetgroups: true,
	}
	out, err := demo.CombinedOutput()
	if t.Logf("%s", out); err != nil || !strings.Contains(string(out), "linux/arm64") {
		t.Errorf("the demo has failed, or its program is not for arm64: %v", err)
	}
}
