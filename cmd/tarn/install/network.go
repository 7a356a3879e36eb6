package install

import (
	"context"
	"fmt"
	"os"
)

// checkEndpoints warns about a kernel that makes service addresses slow, and about a firewall that
// blocks them.
func checkEndpoints(ctx context.Context, server string) (all []Finding) {
	release, _ := os.ReadFile("/proc/sys/kernel/osrelease") // an unknown kernel gets no note
	if server == "kernel" && countsSlotsWrongly(string(release)) {
		all = append(all, Wrong("addresses", "use Linux 6.14 or later, or mount with vers=4.0 or vers=3",
			"with more than one address this kernel may give later NFSv4.1 and 4.2 mounts one slot in place of 30, which makes them slow").note())
	}
	return append(all, checkForwarding(ctx)...)
}

// countsSlotsWrongly reports whether a kernel has one counter of session memory for all NFS servers,
// which each start of a server resets. Commit b5fba969a2e4 removed it.
func countsSlotsWrongly(release string) bool {
	var major, minor int
	_, err := fmt.Sscanf(release, "%d.%d", &major, &minor)
	return err == nil && (major < 6 || major == 6 && minor < 14)
}
