package dev

import (
	"errors"
	"fmt"
	"os"
	"runtime"

	"golang.org/x/sys/unix"
)

// zfs-fuse keeps its socket and its cache at fixed paths, so only one daemon can run per mount
// namespace. Each host therefore gets a mount namespace. The host's file systems are mounted only
// there, and disappear when its last process exits or is killed.

// daemonDirs returns the directories that zfs-fuse daemons cannot share.
func daemonDirs() []string { return []string{"/var/run/zfs", "/var/lib/zfs", "/var/lock/zfs"} }

// inNewNamespace calls start on a thread in a new mount namespace that has private daemonDirs.
// Processes that start creates inherit the namespace.
func inNewNamespace(start func() error) error {
	for _, dir := range daemonDirs() {
		if err := os.MkdirAll(dir, 0o755); err != nil {
			return fmt.Errorf("make a place for zfs-fuse: %w", err)
		}
	}
	return onThread(func() error {
		if err := unix.Unshare(unix.CLONE_FS | unix.CLONE_NEWNS); err != nil {
			return fmt.Errorf("make a mount namespace: %w", err)
		}
		if err := unix.Mount("none", "/", "", unix.MS_REC|unix.MS_PRIVATE, ""); err != nil {
			return fmt.Errorf("keep mounts private: %w", err)
		}
		for _, dir := range daemonDirs() {
			if err := unix.Mount("tmpfs", dir, "tmpfs", 0, "mode=0755"); err != nil {
				return fmt.Errorf("make a place for zfs-fuse: %s: %w", dir, err)
			}
		}
		return start()
	})
}

// inNamespaceOf calls start on a thread in the mount namespace of the process pid.
func inNamespaceOf(pid int, start func() error) error {
	ns, err := os.Open(fmt.Sprintf("/proc/%d/ns/mnt", pid))
	if err != nil {
		return fmt.Errorf("find mount namespace: %w", err)
	}
	err = onThread(func() error {
		// A thread that shares its working directory with others cannot change namespace.
		if err := unix.Unshare(unix.CLONE_FS); err != nil {
			return fmt.Errorf("join mount namespace: %w", err)
		}
		if err := unix.Setns(int(ns.Fd()), unix.CLONE_NEWNS); err != nil {
			return fmt.Errorf("join mount namespace: %w", err)
		}
		return start()
	})
	return errors.Join(err, ns.Close())
}

// onThread runs f on a dedicated OS thread that exits afterwards, so that changes to the thread's
// namespaces affect no other goroutine.
func onThread(f func() error) error {
	done := make(chan error, 1)
	go func() {
		runtime.LockOSThread() // so that the thread exits with the goroutine
		if unix.Gettid() == os.Getpid() {
			// The main thread never exits. This process would stay in a host's namespace, and be ended with the host.
			defer runtime.UnlockOSThread()
			done <- onThread(f)
			return
		}
		done <- f()
	}()
	return <-done
}

// seenFrom returns the path under which this process can reach path in the mount namespace of pid.
func seenFrom(pid int, path string) string {
	return fmt.Sprintf("/proc/%d/root%s", pid, path)
}
