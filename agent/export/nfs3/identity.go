package nfs3

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"runtime"
	"slices"

	"golang.org/x/sys/unix"
)

// anonymousID is the UID and GID of callers without credentials, and by default of squashed users.
const anonymousID = 65534

// who holds the credentials that a client sends for a caller.
type who struct {
	uid, gid uint32
	gids     []uint32
}

// Squash selects the client users that are mapped to the anonymous user.
type Squash int

// The values of Squash. The zero value is SquashRoot.
const (
	SquashRoot Squash = iota
	SquashNone
	SquashAll
)

// Identity is a user and a group.
type Identity struct{ UID, GID uint32 }

// squash returns the credentials with which a caller acts in the export.
func (e Export) squash(w who) who {
	anonymous := cmp.Or(e.Anonymous, &Identity{anonymousID, anonymousID})
	if e.Squash == SquashAll || e.Squash == SquashRoot && w.uid == 0 {
		return who{uid: anonymous.UID, gid: anonymous.GID}
	}
	if e.Squash == SquashRoot {
		w.gids = slices.DeleteFunc(slices.Clone(w.gids), func(g uint32) bool { return g == 0 })
		w.gid = cmp.Or(w.gid, anonymous.GID)
	}
	return w
}

var errIdentity = errors.New("identity of the thread could not be changed")

// do runs work with the file system credentials of w. That needs root; a server without root runs all
// work under its own UID.
func (w who) do(work func() error) (err error) {
	if os.Geteuid() != 0 {
		return work()
	}
	runtime.LockOSThread()
	if err := w.assume(); err != nil {
		// The thread stays locked, so it exits with this goroutine and is never reused.
		return fmt.Errorf("%w: %w", errIdentity, err)
	}
	defer func() {
		if restore := (who{}).assume(); restore != nil {
			err = errors.Join(err, fmt.Errorf("%w: %w", errIdentity, restore))
			return
		}
		runtime.UnlockOSThread()
	}()
	return work()
}

// asServer runs work with the server's credentials from within do, and then switches back to w. Use it
// only for operations that the protocol requires regardless of the caller's permissions.
func (w who) asServer(work func() error) (err error) {
	if os.Geteuid() != 0 {
		return work()
	}
	if err := (who{}).assume(); err != nil {
		return fmt.Errorf("%w: %w", errIdentity, err)
	}
	defer func() {
		if again := w.assume(); again != nil {
			err = errors.Join(err, fmt.Errorf("%w: %w", errIdentity, again))
		}
	}()
	return work()
}

// assume sets the fsuid, fsgid and groups of the current thread to w. It uses raw system calls,
// because the library's wrappers would change all threads.
func (w who) assume() error {
	if w.uid == 0 {
		// Become root first, because changing the groups needs that privilege.
		if _, _, e := unix.RawSyscall(unix.SYS_SETFSUID, 0, 0, 0); e != 0 {
			return e
		}
	}
	groups := make([]uint32, max(len(w.gids), 1))
	copy(groups, w.gids)
	if err := setGroups(groups[:len(w.gids)]); err != nil {
		return err
	}
	_, _, _ = unix.RawSyscall(unix.SYS_SETFSGID, uintptr(w.gid), 0, 0)
	_, _, _ = unix.RawSyscall(unix.SYS_SETFSUID, uintptr(w.uid), 0, 0)
	// Neither call reports failure, but a call with an invalid ID returns the current value.
	uid, _, _ := unix.RawSyscall(unix.SYS_SETFSUID, ^uintptr(0), 0, 0)
	gid, _, _ := unix.RawSyscall(unix.SYS_SETFSGID, ^uintptr(0), 0, 0)
	if uint32(uid) != w.uid || uint32(gid) != w.gid {
		return unix.EPERM
	}
	return nil
}

// may returns the permissions that the mode bits give w on a file: read 4, write 2, execute 1.
func (w who) may(st *unix.Statx_t) uint32 {
	if os.Geteuid() != 0 {
		w = who{uid: uint32(os.Geteuid()), gid: uint32(os.Getegid())}
		if groups, err := os.Getgroups(); err == nil {
			for _, g := range groups {
				w.gids = append(w.gids, uint32(g))
			}
		}
	}
	mode := uint32(st.Mode)
	switch {
	case w.uid == 0:
		if mode&0o111 == 0 && mode&unix.S_IFMT != unix.S_IFDIR {
			return 6
		}
		return 7
	case w.uid == st.Uid:
		return mode >> 6 & 7
	case w.gid == st.Gid || slices.Contains(w.gids, st.Gid):
		return mode >> 3 & 7
	}
	return mode & 7
}
