package zfs

import (
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
)

// LXC runs a container outside of the unit that has started it: lxc@NAME.service has the control group lxc.payload.NAME,
// and Proxmox's pve-container@ID.service has lxc/ID. If a killed container has left its group behind, LXC adds a number
// to the name of the next one.

// CgroupRoot is where systemd mounts the unified hierarchy of control groups.
const CgroupRoot = "/sys/fs/cgroup"

const (
	lxcUnit, lxcGroup         = "lxc@", "lxc.payload."
	proxmoxUnit, proxmoxGroup = "pve-container@", "lxc/"
)

// guestOf returns the name and the unit of the LXC container that a control group lies in, or "". started is the result
// of startedGuests.
func guestOf(group string, started map[string]string) (name, unit string) {
	if rest, ok := strings.CutPrefix(group, proxmoxGroup); ok {
		name, _, _ = strings.Cut(rest, "/")
		return name, proxmoxUnit + name + ".service"
	}
	top, _, _ := strings.Cut(group, "/")
	name, ok := strings.CutPrefix(top, lxcGroup)
	if !ok {
		return "", ""
	}
	if known := started[top]; known != "" {
		name = known
	}
	return name, lxcUnit + name + ".service"
}

// GuestGroups returns the control groups, below root, of the LXC containers that the units start.
func GuestGroups(root string, units []string) (groups []string) {
	started := startedGuests(root)
	for _, pattern := range []string{lxcGroup + "*", proxmoxGroup + "*"} {
		dirs, _ := filepath.Glob(filepath.Join(root, pattern)) // the patterns are valid
		for _, dir := range dirs {
			if _, unit := guestOf(strings.TrimPrefix(dir, root+"/"), started); slices.Contains(units, unit) {
				groups = append(groups, dir)
			}
		}
	}
	return groups
}

// startedGuests returns the names of the containers that lxc-start runs in the foreground, by their control groups.
func startedGuests(root string) map[string]string {
	names := map[string]string{}
	monitors, _ := filepath.Glob(filepath.Join(root, "lxc.monitor.*", "cgroup.procs")) // the pattern is valid
	for _, procs := range monitors {
		for pid := range strings.FieldsSeq(contentOf(procs)) {
			args := strings.Split(contentOf("/proc", pid, "cmdline"), "\x00")
			i := slices.Index(args, "-n")
			if path.Base(args[0]) != "lxc-start" || i < 0 || i+1 == len(args) {
				continue
			}
			for child := range strings.FieldsSeq(contentOf("/proc", pid, "task", pid, "children")) {
				top, _, _ := strings.Cut(groupIn(contentOf("/proc", child, "cgroup")), "/")
				names[top] = args[i+1]
			}
		}
	}
	return names
}

// contentOf returns the text of a file of the kernel, or "" if its process or group has ended.
func contentOf(parts ...string) string {
	text, _ := os.ReadFile(filepath.Join(parts...))
	return string(text)
}
