package mounts

import (
	"fmt"
	"os"
	"os/exec"
	"slices"
	"testing"

	"golang.org/x/sys/unix"

	"tarn/internal/testenv"
)

// The kernel judges each forecast: the test unmounts, and looks whether the other namespace still has the mount.
func TestOutlastsAgreesWithTheKernel(t *testing.T) {
	testenv.Root(t)
	for name, c := range map[string]struct {
		propagation, script string
		stays               bool
	}{
		"a sandboxed service":          {"slave", "true", false},
		"a read-only directory above":  {"slave", "mount --rbind srv srv && mount -o remount,bind,ro srv", false},
		"a peer":                       {"unchanged", "true", false},
		"private mounts":               {"private", "true", true},
		"a volume":                     {"slave", "mount --rbind srv/share data", true},
		"a volume of a subdirectory":   {"slave", "mount --bind srv/share/sub data", true},
		"a volume of the parent":       {"slave", "mount --rbind srv data", false},
		"a private one of the parent":  {"slave", "mount --rbind srv data && mount --make-rprivate data", true},
		"a container without the data": {"private", "umount srv/share", false},
	} {
		t.Run(name, func(t *testing.T) {
			top := sharedTop(t)
			other := startNamespace(t, top, c.propagation, c.script)
			own, _ := Read()
			share, _ := own.At(top + "/srv/share")
			_, foretold := other().Outlasts(own, share.Device)
			if err := unix.Unmount(share.Dir, 0); err != nil {
				t.Fatal(err)
			}
			stays := slices.ContainsFunc(other(), func(m Mount) bool { return m.Device == share.Device })
			if foretold != c.stays || stays != c.stays {
				t.Errorf("foretold %v, and the mount stays: %v; want %v", foretold, stays, c.stays)
			}
		})
	}
}

// sharedTop returns a shared mount with another one at srv/share.
func sharedTop(t *testing.T) string {
	top := t.TempDir()
	t.Cleanup(func() { _ = unix.Unmount(top, unix.MNT_DETACH) })
	const script = `mount -t tmpfs top "$0" && mount --make-shared "$0" && cd "$0" && mkdir -p srv/share data &&
		mount -t tmpfs share srv/share && mkdir srv/share/sub`
	if out, err := exec.Command("sh", "-c", script, top).CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	return top
}

// startNamespace runs a script in a new mount namespace, and returns the function that reads its table.
func startNamespace(t *testing.T, dir, propagation, script string) func() Table {
	cmd := exec.CommandContext(t.Context(), "unshare", "-m", "--propagation", propagation, "sh", "-c", script+" && echo && exec sleep 3600")
	cmd.Dir, cmd.Stderr = dir, t.Output()
	ready, _ := cmd.StdoutPipe()
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = cmd.Wait() })
	if _, err := ready.Read(make([]byte, 1)); err != nil {
		t.Fatalf("%s: %v", script, err)
	}
	return func() Table {
		text, err := os.ReadFile(fmt.Sprintf("/proc/%d/mountinfo", cmd.Process.Pid))
		if err != nil {
			t.Fatal(err)
		}
		return Parse(string(text))
	}
}
