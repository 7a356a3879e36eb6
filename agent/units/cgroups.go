package units

import (
	"os"
	"path/filepath"
	"slices"
	"strings"

	"tarn/zfs"
)

// killUnits kills the processes of the named units, and of the LXC containers that they have started.
func killUnits(root string, names []string) {
	for _, dir := range zfs.GuestGroups(root, names) {
		killGroup(dir)
	}
	killGroups(root, names)
}

// killGroups kills the processes of those named units that lie in a slice or in the slices below it. It needs no
// answer from systemd. Before Linux 5.14, and with cgroup v1, there is no file cgroup.kill, and it does nothing.
//
// It enters only slices, since the units below a service or scope belong to another systemd, such as a user's.
func killGroups(slice string, names []string) {
	entries, _ := os.ReadDir(slice) // systemctl kill follows, and reports the failures
	for _, e := range entries {
		switch dir := filepath.Join(slice, e.Name()); {
		case slices.Contains(names, e.Name()):
			killGroup(dir)
		case strings.HasSuffix(e.Name(), ".slice"):
			killGroups(dir, names)
		}
	}
}

func killGroup(dir string) {
	if f, err := os.OpenFile(filepath.Join(dir, "cgroup.kill"), os.O_WRONLY, 0); err == nil {
		_, _ = f.WriteString("1")
		_ = f.Close()
	}
}
