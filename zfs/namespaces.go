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

// Container is a container or service whose own mount keeps a filesystem open after its unmount here.
type Container struct {
	// Label names one of its processes, the unit and the mount.
	Label string
	// Units are the systemd slices that it runs in, and then its service or scope. An LXC container has only its service.
	Units []string
}

// Containers returns the containers that have one of the filesystems at these mountpoints, each once.
func Containers(mountpoints []string) []Container {
	own, _ := mounts.Current() // an unreadable table counts as empty
	var devices []string
	for _, dir := range mountpoints {
		m, _ := own.At(dir)
		devices = append(devices, m.Device)
	}
	return containersOf(own, otherNamespaces(), devices)
}

// containersOf looks only at the kernel's ZFS.
func containersOf(own mounts.Table, others []namespace, devices []string) (list []Container) {
	devices = slices.DeleteFunc(devices, func(device string) bool {
		return !slices.ContainsFunc(own, func(m mounts.Mount) bool { return m.Device == device && m.Type == "zfs" })
	})
	for _, ns := range others {
		for _, device := range devices {
			if m, stays := ns.table.Outlasts(own, device); stays {
				list = append(list, newContainer(ns.pid, m.Dir))
				break
			}
		}
	}
	return list
}

// namespaceHolders returns the labels of the containers that have a device.
func namespaceHolders(own mounts.Table, others []namespace, device string) (labels []string) {
	for _, c := range containersOf(own, others, []string{device}) {
		labels = append(labels, c.Label)
	}
	return labels
}

// stillOpen returns the error for a dataset that the kernel has open after its unmount here.
func stillOpen(dataset string, others []namespace) error {
	var labels []string
	for _, ns := range others {
		if list := zfsMounts(ns.table, func(m *mounts.Mount) bool { return m.Source == dataset }); len(list) > 0 {
			labels = append(labels, newContainer(ns.pid, list[0].dir).Label)
		}
	}
	next := "somebody has files open on a detached mount, or it is mounted in another mount namespace (a container, a service with private mounts)"
	if len(labels) > 0 {
		next = "end or restart " + strings.Join(labels, ", ")
	}
	return &Error{Op: "unmount", Object: dataset, Class: ErrBusy, Text: "it is not in the tree of files, but the kernel still has it open", Next: next}
}

func newContainer(pid int, dir string) Container {
	cgroup := contentOf("/proc", strconv.Itoa(pid), "cgroup")
	c := Container{Label: processLabel(pid), Units: unitsOf(cgroup)}
	if guest, _ := guestOf(groupIn(cgroup), startedGuests(CgroupRoot)); guest != "" {
		c.Label += " of the LXC container " + guest
	} else if len(c.Units) > 0 {
		c.Label += " of " + c.Units[len(c.Units)-1]
	}
	c.Label += fmt.Sprintf(" with its own mount at %q", dir)
	return c
}

// groupIn returns the control group in the text of /proc/PID/cgroup, without its first slash.
func groupIn(cgroup string) string {
	_, group, _ := strings.Cut(cgroup, "0::/")
	return strings.TrimSpace(group)
}

// unitsOf reads Container.Units from /proc/PID/cgroup. The groups below a service or scope are no units of the host's
// systemd, although a user's systemd names them alike.
func unitsOf(cgroup string) (units []string) {
	if _, unit := guestOf(groupIn(cgroup), startedGuests(CgroupRoot)); unit != "" {
		return []string{unit}
	}
	for name := range strings.SplitSeq(groupIn(cgroup), "/") {
		name = strings.TrimPrefix(name, "_") // systemd puts that before a name that the kernel might use
		switch path.Ext(name) {
		case ".slice":
			units = append(units, name)
		case ".service", ".scope":
			return append(units, name)
		default:
			return units
		}
	}
	return units
}
