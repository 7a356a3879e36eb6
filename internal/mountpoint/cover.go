package mountpoint

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"tarn/internal/mounts"
)

// A cover is an overlay of directories that have the mode 000. An overlay checks each access against the rights of its
// mounter, too (overlayfs.rst, "Permission model"), so not even root can list one that was mounted without the
// capabilities that override modes. It needs no process. stat and df work, and the kernel's ZFS mounts over it.

const (
	coverSource = "tarn-not-mounted"
	coverLayers = "/run/tarn-cover"
)

// IsCover reports whether a mount is a cover, or a bind mount of one.
func IsCover(m mounts.Mount) bool { return m.Type == "overlay" && m.Source == coverSource }

// Cover makes each access to the directories fail. It skips those that are missing, or have a mount at or below them.
func Cover(dirs ...string) error {
	table, err := mounts.Read()
	if err != nil {
		return err
	}
	for _, dir := range dirs {
		dir, missing := filepath.EvalSymlinks(dir)
		if missing == nil && !slices.ContainsFunc(table, func(m mounts.Mount) bool { return strings.HasPrefix(m.Dir+"/", dir+"/") }) {
			err = errors.Join(err, cover(dir))
		}
	}
	return errors.Join(err, uncoverThat(func(table mounts.Table, m mounts.Mount) bool { // another mount was quicker
		under := table.ParentOf(m)
		return under.Dir == m.Dir && under.Root == "/"
	}))
}

func cover(dir string) error {
	layers := []string{coverLayers + "/a", coverLayers + "/b"} // an overlay without an upper layer needs two
	for _, layer := range layers {
		if err := errors.Join(os.MkdirAll(coverLayers, 0o700), os.MkdirAll(layer, 0)); err != nil {
			return err
		}
	}
	target, err := unix.Open(dir, unix.O_PATH|unix.O_DIRECTORY|unix.O_CLOEXEC, 0)
	if err == nil {
		defer unix.Close(target)
		const flags = unix.MS_RDONLY | unix.MS_NOSUID | unix.MS_NODEV | unix.MS_NOEXEC
		err = obeyingModes(func() error {
			return unix.Mount(coverSource, fmt.Sprint("/proc/self/fd/", target), "overlay", flags, "lowerdir="+strings.Join(layers, ":"))
		})
	}
	if err != nil {
		return &os.PathError{Op: "cover", Path: dir, Err: err}
	}
	return nil
}

// obeyingModes calls run on a thread that lacks the capabilities which override the modes of files.
func obeyingModes(run func() error) error {
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	header := unix.CapUserHeader{Version: unix.LINUX_CAPABILITY_VERSION_3}
	var all [2]unix.CapUserData
	if err := unix.Capget(&header, &all[0]); err != nil {
		return err
	}
	fewer := all
	fewer[0].Effective &^= 1<<unix.CAP_DAC_OVERRIDE | 1<<unix.CAP_DAC_READ_SEARCH
	if err := unix.Capset(&header, &fewer[0]); err != nil {
		return err
	}
	return errors.Join(run(), unix.Capset(&header, &all[0]))
}

// AnyCover reports whether the host has a cover. Like IsCovered, it needs no privileges.
func AnyCover() bool {
	table, _ := mounts.Current() // an unreadable table has no covers
	return slices.ContainsFunc(table, IsCover)
}

// IsCovered reports whether a directory shows a cover.
func IsCovered(dir string) bool {
	if !AnyCover() || dir == "" {
		return false
	}
	table, _ := mounts.Current()
	if resolved, err := filepath.EvalSymlinks(dir); err == nil {
		dir = resolved
	}
	there, _ := table.At(dir)
	return IsCover(there)
}

// Uncover removes the cover of a directory, if it has one.
func Uncover(dir string) error {
	if !IsCovered(dir) {
		return nil
	}
	if err := unix.Unmount(dir, unix.MNT_DETACH); err != nil {
		return &os.PathError{Op: "uncover", Path: dir, Err: err}
	}
	return nil
}

// UncoverAll removes all covers that nothing is mounted over.
func UncoverAll() error { return uncoverThat(func(mounts.Table, mounts.Mount) bool { return true }) }

func uncoverThat(goes func(mounts.Table, mounts.Mount) bool) error {
	table, err := mounts.Read()
	for _, m := range table {
		if IsCover(m) && goes(table, m) {
			err = errors.Join(err, Uncover(m.Dir))
		}
	}
	return err
}
