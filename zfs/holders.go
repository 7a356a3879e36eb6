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

	"tarn/internal/mounts"
)

// holders lists for each mountpoint the processes, as "pid 7 (comm)", that have something
// below it open, or as working or root directory, as far as /proc shows them. The kernel's
// own users, an NFS server for one, are not among them.
func holders(mountpoints ...string) [][]string {
	found := make([][]string, len(mountpoints))
	for pid, links := range running() {
		used := make([]string, len(links))
		for i, link := range links {
			used[i], _ = os.Readlink(link) // the process may be ending
		}
		for i, m := range mountpoints {
			if slices.ContainsFunc(used, func(path string) bool { return inside(path, m) }) {
				found[i] = append(found[i], named(pid))
			}
		}
	}
	return found
}

func inside(path, mountpoint string) bool {
	rest, in := strings.CutPrefix(path, mountpoint)
	return in && (rest == "" || rest[0] == '/' || strings.HasPrefix(rest, " (deleted)"))
}

// Users finds who keeps mounted filesystems from being unmounted. Callers that ask at the
// same time share one look at all processes, which begins after each of them has asked.
type Users struct {
	looks together[[]string]
	ended time.Time // of the last look; only its leader uses it
}

// NewUsers starts nothing.
func NewUsers() *Users {
	u := &Users{}
	u.looks = together[[]string]{run: u.look, gather: u.rest, limit: commandLimit, deadline: time.Minute}
	return u
}

// rest keeps looks twice their own length apart. When many shares move, they would otherwise
// follow each other without a pause and take a whole processor.
func (u *Users) rest(most time.Duration) {
	if left := time.Until(u.ended.Add(2 * most / gatherRuns)); left > 0 {
		<-time.After(left)
	}
}

// Of names the users of what is mounted at a mountpoint: processes, as "pid 7 (comm)", and
// what is mounted in it. The only error is that of ctx.
func (u *Users) Of(ctx context.Context, mountpoint string) ([]string, error) {
	answers, _, err := u.looks.do(ctx, mountpoint)
	if err != nil {
		return nil, err
	}
	return slices.Clone(answers[0]), nil // which another caller may have, too
}

func (u *Users) look(_ context.Context, mountpoints []string) ([][]string, []error) {
	defer func() { u.ended = time.Now() }()
	found := holders(mountpoints...)
	table, _ := mounts.Current() // nothing is seen where it cannot be read
	for _, other := range table {
		at := other.Dir
		for i, m := range mountpoints {
			if within, below := strings.CutPrefix(at, m+"/"); below && !strings.HasPrefix(within, ".zfs/") {
				found[i] = append(found[i], "the mount at "+at)
			}
		}
	}
	return found, make([]error, len(mountpoints))
}

// DeviceOf is the device number, as "0:42", of the filesystem that a path is on.
func DeviceOf(path string) (string, error) {
	var st syscall.Stat_t
	if err := syscall.Stat(path, &st); err != nil {
		return "", &os.PathError{Op: "stat", Path: path, Err: err}
	}
	return deviceName(uint64(st.Dev)), nil
}

// deviceHolders does so for a filesystem of a device number "major:minor", wherever it
// is or was mounted. Mapped files are seen as well, what Fence holds itself is not.
func deviceHolders(device string) []string {
	return processes(func(link string) bool {
		info, err := os.Stat(link)
		if err != nil {
			return false
		}
		st, ok := info.Sys().(*syscall.Stat_t)
		return ok && deviceName(uint64(st.Dev)) == device && !isHold(link)
	})
}

// holdsOf are the links of /proc/PID/fd by which filesystems of a device are held.
func holdsOf(device string) []string {
	var list []string
	processes(func(link string) bool {
		if at, err := DeviceOf(link); err == nil && at == device && isHold(link) {
			list = append(list, link)
		}
		return false
	})
	return list
}

// deviceName is how mountinfo writes a device number.
func deviceName(dev uint64) string {
	major := dev>>8&0xfff | dev>>32&^0xfff
	minor := dev&0xff | dev>>12&^0xff
	return fmt.Sprintf("%d:%d", major, minor)
}

// processes lists those of which a link to something in use matches.
func processes(match func(link string) bool) []string {
	var list []string
	for pid, links := range running() {
		if slices.ContainsFunc(links, match) {
			list = append(list, named(pid))
		}
	}
	return list
}

// processLooks bounds how often processes that were begun meanwhile are looked for.
const processLooks = 20

// running iterates over all processes with their links to what they use. A process that was
// begun during the look may have from its parent, which ended, what was not seen there.
func running() iter.Seq2[int, []string] {
	return func(yield func(int, []string) bool) {
		seen := map[string]bool{}
		for look, more := 0, true; more && look < processLooks; look++ {
			procs, _ := os.ReadDir("/proc") // nothing is seen where it cannot be read
			more = false
			for _, e := range procs {
				pid, err := strconv.Atoi(e.Name())
				if err != nil || seen[e.Name()] {
					continue
				}
				seen[e.Name()], more = true, true
				if !yield(pid, inUse(filepath.Join("/proc", e.Name()))) {
					return
				}
			}
		}
	}
}

func named(pid int) string { return fmt.Sprintf("pid %d (%s)", pid, comm(pid)) }

// inUse are the links to what a process has open, mapped, or as a directory of its own.
func inUse(proc string) []string {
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

// poolActive tells whether the kernel module has a pool imported, without a process;
// false also when that cannot be seen.
func poolActive(pool string) bool {
	_, err := os.Stat("/proc/spl/kstat/zfs/" + pool)
	return err == nil
}
