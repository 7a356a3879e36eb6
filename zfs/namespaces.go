package zfs

import (
	"fmt"
	"os"
	"path"
	"slices"
	"strconv"
	"strings"

	"tarn/internal/mounts"
)

// A container has mounts of its own. They keep a filesystem open after its unmount, also without an open file.

// namespace is a mount namespace, as one of its processes sees it.
type namespace struct {
	pid   int
	table mounts.Table
}

// otherNamespaces returns the mount namespaces of processes, except that of this one. Only root sees them all.
func otherNamespaces() (all []namespace) {
	own, _ := os.Readlink("/proc/self/ns/mnt")
	seen := map[string]bool{own: true}
	procs, _ := os.ReadDir("/proc") // an unreadable /proc counts as empty
	for _, e := range procs {
		pid, err := strconv.Atoi(e.Name())
		if err != nil {
			continue
		}
		id, err := os.Readlink(fmt.Sprintf("/proc/%d/ns/mnt", pid))
		if err != nil || seen[id] {
			continue
		}
		if text, err := os.ReadFile(fmt.Sprintf("/proc/%d/mountinfo", pid)); err == nil { // the process may be ending
			seen[id], all = true, append(all, namespace{pid, mounts.Parse(string(text))})
		}
	}
	return all
}

// namespaceHolders names the namespaces that keep a filesystem of the kernel's ZFS mounted after its unmount here.
func namespaceHolders(own mounts.Table, others []namespace, device string) (list []string) {
	if !slices.ContainsFunc(own, func(m mounts.Mount) bool { return m.Device == device && m.Type == "zfs" }) {
		return nil
	}
	for _, ns := range others {
		if m, stays := ns.table.Outlasts(own, device); stays {
			list = append(list, fmt.Sprintf("%s with its own mount at %q", unitLabel(ns.pid), m.Dir))
		}
	}
	return list
}

// unitLabel names a process, and the service or container in whose control group it runs.
func unitLabel(pid int) string {
	text, _ := os.ReadFile(fmt.Sprintf("/proc/%d/cgroup", pid)) // the process may be ending
	_, group, _ := strings.Cut(string(text), "0::")
	for group = strings.TrimSpace(group); len(group) > 1; group = path.Dir(group) {
		if kind := path.Ext(group); kind == ".service" || kind == ".scope" {
			return processLabel(pid) + " of " + path.Base(group)
		}
	}
	return processLabel(pid)
}
