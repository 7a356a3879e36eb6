package zfs

import (
	"bytes"
	"context"
	"fmt"
	"iter"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"tarn/internal/mounts"
)

// holders lists, for each mountpoint, the processes that have a file below it open or mapped, or their
// working or root directory there. Each is formatted like "pid 7 (comm)". It reads /proc, so users
// inside the kernel, such as an NFS server, are not included.
func holders(mountpoints ...string) [][]string {
	found := make([][]string, len(mountpoints))
	for pid, links := range allProcesses() {
		used := make([]string, len(links))
		for i, link := range links {
			used[i], _ = os.Readlink(link) // the process may be ending
		}
		for i, m := range mountpoints {
			if slices.ContainsFunc(used, func(path string) bool { return inside(path, m) }) {
				found[i] = append(found[i], processLabel(pid))
			}
		}
	}
	return found
}

func inside(path, mountpoint string) bool {
	rest, in := strings.CutPrefix(path, mountpoint)
	return in && (rest == "" || rest[0] == '/' || strings.HasPrefix(rest, " (deleted)"))
}

// Users finds the processes and mounts that keep filesystems from being unmounted. Concurrent callers
// share one scan of /proc, which starts after all of them have called.
type Users struct {
	looks batcher[[]string]
	ended time.Time // when the last scan ended; used only by the batcher's goroutine
}

// NewUsers returns a Users. It starts no goroutine.
func NewUsers() *Users {
	u := &Users{}
	u.looks = batcher[[]string]{run: u.scan, gather: u.throttle, limit: commandLimit, deadline: time.Minute}
	return u
}

// throttle pauses between scans for twice the duration of the last scan. When many shares move at
// once, back-to-back scans would otherwise occupy a whole CPU.
func (u *Users) throttle(most time.Duration) {
	if left := time.Until(u.ended.Add(2 * most / gatherRuns)); left > 0 {
		<-time.After(left)
	}
}

// Of returns the users of the filesystem at mountpoint: processes, formatted like "pid 7 (comm)", mounts
// nested inside it, and its mounts in other namespaces. It fails only if ctx ends.
func (u *Users) Of(ctx context.Context, mountpoint string) ([]string, error) {
	answers, _, err := u.looks.do(ctx, mountpoint)
	if err != nil {
		return nil, err
	}
	return slices.Clone(answers[0]), nil // the slice may be shared with another caller
}

func (u *Users) scan(_ context.Context, mountpoints []string) ([][]string, []error) {
	defer func() { u.ended = time.Now() }()
	table, _ := mounts.Current() // an unreadable table counts as empty
	found := holdersAtAllMounts(table, mountpoints)
	others := otherNamespaces()
	for i, dir := range mountpoints {
		m, _ := table.At(dir)
		found[i] = append(found[i], namespaceHolders(table, others, m.Device)...)
	}
	for _, other := range table {
		at := other.Dir
		for i, m := range mountpoints {
			if within, below := strings.CutPrefix(at, m+"/"); below && !strings.HasPrefix(within, ".zfs/") {
				found[i] = append(found[i], mountLabel(at))
			}
		}
	}
	return found, make([]error, len(mountpoints))
}

// holdersAtAllMounts is holders for the datasets at the mountpoints, including their bind mounts.
func holdersAtAllMounts(table mounts.Table, mountpoints []string) [][]string {
	dirs, owners := slices.Clone(mountpoints), []int(nil)
	for i, dir := range mountpoints {
		own, _ := table.At(dir)
		for _, m := range zfsMounts(table, func(m *mounts.Mount) bool { return m.Device == own.Device && !inside(m.Dir, dir) }) {
			dirs, owners = append(dirs, m.dir), append(owners, i)
		}
	}
	found := holders(dirs...)
	for j, i := range owners {
		for _, process := range found[len(mountpoints)+j] {
			if !slices.Contains(found[i], process) {
				found[i] = append(found[i], process)
			}
		}
	}
	return found[:len(mountpoints)]
}

func mountLabel(dir string) string { return "the mount at " + dir }

// WithoutDatasets removes the mounts of ZFS from an answer of Users.Of. In a tree those are unmounted first.
func WithoutDatasets(users []string) []string {
	labels := map[string]bool{}
	for _, m := range Mounts() {
		labels[mountLabel(m.Dir)] = true
	}
	return slices.DeleteFunc(users, func(user string) bool { return labels[user] })
}

// DeviceOf returns the device number, such as "0:42", of the filesystem that contains path.
func DeviceOf(path string) (string, error) {
	var st syscall.Stat_t
	if err := syscall.Stat(path, &st); err != nil {
		return "", &os.PathError{Op: "stat", Path: path, Err: err}
	}
	return deviceName(uint64(st.Dev)), nil
}

// deviceHolders lists the processes that use the filesystem with the device number "major:minor", even
// if it is detached. Mapped files count; a mountRef does not.
func deviceHolders(device string) []string {
	return processes(func(link string) bool {
		return isOn(link, device) && !isMountRef(link)
	})
}

func isOn(link, device string) bool { return device != "" && deviceBehind(link) == device }

// deviceBehind returns the device of the file that a link in /proc leads to, or "". Unlike a stat, it does not ask an NFS
// server, which may not answer.
func deviceBehind(link string) string {
	var st unix.Statx_t
	if unix.Statx(unix.AT_FDCWD, link, unix.AT_STATX_DONT_SYNC, 0, &st) != nil {
		return ""
	}
	return fmt.Sprintf("%d:%d", st.Dev_major, st.Dev_minor)
}

// mountRefsOf returns the /proc/PID/fd links of the mountRefs on the filesystem with a device number.
func mountRefsOf(device string) []string {
	var list []string
	processes(func(link string) bool {
		if isOn(link, device) && isMountRef(link) {
			list = append(list, link)
		}
		return false
	})
	return list
}

// deviceName formats a device number as mountinfo does: "major:minor".
func deviceName(dev uint64) string {
	major := dev>>8&0xfff | dev>>32&^0xfff
	minor := dev&0xff | dev>>12&^0xff
	return fmt.Sprintf("%d:%d", major, minor)
}

// processes lists the processes for which match accepts one of the links from procLinks.
func processes(match func(link string) bool) []string {
	var list []string
	for pid, links := range allProcesses() {
		if slices.ContainsFunc(links, match) {
			list = append(list, processLabel(pid))
		}
	}
	return list
}

// processLooks limits how often allPids rereads /proc for new processes.
const processLooks = 20

// allProcesses iterates over all processes and their procLinks.
func allProcesses() iter.Seq2[int, []string] {
	return func(yield func(int, []string) bool) {
		for pid := range allPids() {
			if !yield(pid, procLinks(filepath.Join("/proc", strconv.Itoa(pid)))) {
				return
			}
		}
	}
}

// allPids iterates over all processes. It rereads /proc until no new process appears, because a child forked during the
// scan may have inherited files from a parent that exited before it was examined.
func allPids() iter.Seq[int] {
	return func(yield func(int) bool) {
		seen := map[string]bool{}
		for look, more := 0, true; more && look < processLooks; look++ {
			procs, _ := os.ReadDir("/proc") // an unreadable /proc counts as empty
			more = false
			for _, e := range procs {
				pid, err := strconv.Atoi(e.Name())
				if err != nil || seen[e.Name()] {
					continue
				}
				seen[e.Name()], more = true, true
				if !yield(pid) {
					return
				}
			}
		}
	}
}

func processLabel(pid int) string { return fmt.Sprintf("pid %d (%s)", pid, comm(pid)) }

// procLinks returns the links in /proc to a process's open files, mapped files, and working and root
// directories.
func procLinks(proc string) []string {
	links := []string{filepath.Join(proc, "cwd"), filepath.Join(proc, "root")}
	for _, dir := range []string{"fd", "map_files"} {
		names, _ := os.ReadDir(filepath.Join(proc, dir)) // the process may be ending
		for _, n := range names {
			links = append(links, filepath.Join(proc, dir, n.Name()))
		}
	}
	return links
}

func comm(pid int) string {
	b, err := os.ReadFile(fmt.Sprintf("/proc/%d/comm", pid))
	if err != nil {
		return "gone"
	}
	return string(bytes.TrimSpace(b))
}

// kstatDir has a directory of counters for each pool that the kernel has imported.
const kstatDir = "/proc/spl/kstat/zfs/"

// poolActive reports whether the kernel module has the pool imported, without running a command. It
// also returns false if that cannot be determined.
func poolActive(pool string) bool {
	_, err := os.Stat(kstatDir + pool)
	return err == nil
}
