package export

import (
	"errors"
	"fmt"
	"io/fs"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"

	"golang.org/x/sys/unix"

	"tarn/internal/mounts"
)

// KernelServes reports whether the kernel's NFS server is available, and whether it can expire clients
// that have files of a share open, which needs Linux 5.3. It needs no privileges.
func KernelServes(config KernelConfig) (serves, endsClients bool) {
	there := func(name string) bool {
		_, err := os.Stat(filepath.Join(config.defaults().Proc, name))
		return err == nil
	}
	if there("threads") {
		return true, there("clients")
	}
	// systemd 252 gives a sandboxed unit a /proc of its own, without the mounts inside it.
	ofInit, _ := os.ReadFile("/proc/1/mountinfo") // an unreadable table has no mounts
	m, _ := mounts.Parse(string(ofInit)).At(config.defaults().Proc)
	return m.Type == "nfsd", m.Type == "nfsd" && kernelListsClients()
}

// kernelListsClients reports whether this is Linux 5.3 or later.
func kernelListsClients() bool {
	release, _ := os.ReadFile("/proc/sys/kernel/osrelease")
	var major, minor int
	_, _ = fmt.Sscanf(string(release), "%d.%d", &major, &minor) // an unknown release counts as old
	return major > 5 || major == 5 && minor >= 3
}

// holder is an NFSv4 client with files of a file system open.
type holder struct {
	dir   string // the client's directory below /proc/fs/nfsd/clients
	files []string
}

// holders returns the NFSv4 clients that have open files on the file system of path. It needs root and
// Linux 5.3.
func (c KernelConfig) holders(path string) (all []holder, err error) {
	var st syscall.Stat_t
	if err := syscall.Stat(path, &st); err != nil {
		return nil, &os.PathError{Op: "stat", Path: path, Err: err}
	}
	dirs, err := filepath.Glob(filepath.Join(c.Proc, "clients", "*"))
	for _, dir := range dirs {
		states, unread := os.ReadFile(filepath.Join(dir, "states"))
		if files := openOn(uint64(st.Dev), string(states)); len(files) > 0 {
			all = append(all, holder{dir, files})
		}
		err = errors.Join(err, unlessGone(unread))
	}
	return all, err
}

// unlessGone returns err, or nil if err means that the file, or the client that it describes, no
// longer exists.
func unlessGone(err error) error {
	if errors.Is(err, fs.ErrNotExist) || errors.Is(err, syscall.ENXIO) {
		return nil
	}
	return err
}

// openOn parses a client's states file and returns the names of the files that are open on a device.
// The state of an open file names the superblock and the file:
//
//   - 0x0000000143: { type: open, access: rw, deny: --, superblock: "00:1e:3", filename: "dir/f", owner: "open id:" }
//
// The client chooses the file name, and the kernel prints it unescaped, including quotes and newlines.
func openOn(device uint64, states string) (files []string) {
	here := fmt.Sprintf("superblock: \"%02x:%02x:", unix.Major(device), unix.Minor(device))
	for state := range strings.SplitSeq("\n"+states, "\n- 0x") {
		state, revoked := strings.CutSuffix(strings.TrimSpace(state), ", admin-revoked }")
		before, name, _ := strings.Cut(state, `filename: "`)
		if revoked || !strings.Contains(before, here) {
			continue
		}
		name, _, _ = strings.Cut(name, `", owner: "`)
		files = append(files, strings.TrimSuffix(name, `" }`)) // delegations have no owner
	}
	slices.Sort(files) // a file that is locked or open twice has several states
	return slices.Compact(files)
}

// expire expires the NFSv4 clients that still have files open on a file system after a write to
// unlock_filesystem. Before Linux 6.9 that write releases only NFSv3 locks, and an open file blocks
// the unmount, for a day if its client has vanished. A live client recovers within a second and
// reopens its files on other shares. Clients without open files here are not affected.
func (k *Kernel) expire(mountpoint string) error {
	clients, err := k.config.holders(mountpoint)
	for _, client := range clients {
		err = errors.Join(err, unlessGone(os.WriteFile(filepath.Join(client.dir, "ctl"), []byte("expire\n"), 0)))
	}
	if err != nil {
		return fmt.Errorf("end clients: %w", err)
	}
	return nil
}

// maxNamed is the largest number of clients that KernelClients lists individually.
const maxNamed = 10

// KernelClients describes the clients of the kernel's server that have files open on the file system
// at mountpoint, in the form: the NFS client 192.0.2.7 ("dir/f"). It needs root.
func KernelClients(config KernelConfig, mountpoint string) ([]string, error) {
	if mounted(mountpoint) != nil {
		return nil, nil
	}
	clients, err := config.defaults().holders(mountpoint)
	var names []string
	for _, client := range clients[:min(len(clients), maxNamed)] {
		files := fmt.Sprintf("%.100q", client.files[0])
		if more := len(client.files) - 1; more > 0 {
			files += fmt.Sprintf(" and %d more", more)
		}
		info, unread := os.ReadFile(filepath.Join(client.dir, "info"))
		err = errors.Join(err, unlessGone(unread))
		names = append(names, fmt.Sprintf("the NFS client %s (%s)", clientAddress(string(info)), files))
	}
	if more := len(clients) - maxNamed; more > 0 {
		names = append(names, fmt.Sprintf("%d more NFS clients", more))
	}
	return names, err
}

// clientAddress extracts the IP address from a client's info file, which has a line like: address:
// "[2001:db8::7]:705".
func clientAddress(info string) string {
	for line := range strings.Lines(info) {
		if quoted, ok := strings.CutPrefix(line, "address: "); ok {
			if at, err := netip.ParseAddrPort(strings.Trim(quoted, "\"\n")); err == nil {
				return at.Addr().String()
			}
		}
	}
	return "of an unknown address"
}
