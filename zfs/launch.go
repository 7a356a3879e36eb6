package zfs

import (
	"context"
	"errors"
	"io"
	"os"
	"os/exec"
	"slices"
	"syscall"
	"time"

	"tarn/internal/mounts"
)

// Launcher runs zfs(8), zpool(8) and other privileged operations for a Host without privileges. The
// privileged side must check every request.
type Launcher interface {
	// Launch starts "zfs" or "zpool" with the given files as standard input (nil for none), output and
	// error. It does not retain the files.
	Launch(tool string, args []string, stdin, stdout, stderr *os.File) (Launched, error)
	// Permits returns the error with which Launch would refuse these arguments of zfs.
	Permits(ctx context.Context, args []string) error
	// Remount makes the mounts of a filesystem read-only or writable.
	Remount(ctx context.Context, dataset string, readOnly bool) error
	// Unmount unmounts a zfs-fuse filesystem.
	Unmount(ctx context.Context, dataset string) error
	// Writable and FenceWritable are as the methods of Host.
	Writable(ctx context.Context) ([]string, error)
	FenceWritable(ctx context.Context, dataset string) error
	// SetRoot sets the owner, group and mode of the root directory of a mounted filesystem.
	SetRoot(ctx context.Context, dataset string, want RootDir) error
	// Holders lists the processes that use the filesystem with the device number "major:minor".
	Holders(ctx context.Context, device string) ([]string, error)
	// Paths is as the method of Host.
	Paths(ctx context.Context, dataset string, objects []uint64) ([]string, error)
}

// Launched is a tool that a Launcher started.
type Launched interface {
	// Wait waits for the tool to exit and returns nil, an ExitStatus or an *Error. It is called once.
	Wait() error
	// Kill kills the tool and its child processes. It does not wait for them.
	Kill()
}

// ExitStatus is the error of a launched tool that failed, such as "exit status 1".
type ExitStatus string

func (e ExitStatus) Error() string { return string(e) }

// Command builds the zfs(8) or zpool(8) command for the privileged side of a Launcher. It refuses
// forced or recursive destroys and rollbacks, forced receives and property streams. All other checks
// are the caller's.
func Command(tool string, args []string) (*exec.Cmd, error) {
	path, err := findTool("", tool)
	if err != nil {
		return nil, err
	}
	r := runner{zfs: path, zpool: path}
	return r.command(invocation{op: tool, object: tool, args: args, pool: tool == "zpool"})
}

// Remount implements Launcher.Remount in this process. Making a mount read-only fails with EBUSY while
// files are open for writing.
func Remount(dataset string, readOnly bool) error {
	list, err := mountsOf(dataset)
	if err != nil {
		return err
	}
	for _, m := range list {
		if err := remount(m, readOnly); err != nil {
			return err
		}
	}
	return nil
}

// Unmount implements Launcher.Unmount in this process. It returns ErrNotMounted, or ErrBusy if the
// filesystem is in use. Unlike zfs unmount of zfs-fuse, it protects the daemon with a mountRef.
func Unmount(dataset string) error {
	list, err := mountsOf(dataset)
	refuse := func(class error, text string) error {
		return &Error{Op: "unmount", Object: dataset, Class: class, Text: text}
	}
	switch {
	case err != nil:
		return refuse(ErrUnclassified, err.Error())
	case len(list) == 0:
		return refuse(ErrNotMounted, "no mount of it is seen")
	}
	for _, l := range slices.Backward(list) {
		switch err := unmount(l); {
		case err == nil, isGone(dataset, l.dir): // an earlier unmount has propagated to it
		case errors.Is(err, syscall.EBUSY):
			return refuse(ErrBusy, l.dir+" is in use")
		case errors.Is(err, os.ErrPermission):
			return refuse(ErrPermission, l.dir+": "+err.Error())
		default:
			return refuse(ErrUnclassified, l.dir+": "+err.Error())
		}
	}
	return nil
}

// isGone reports whether a dataset is certainly not mounted at dir.
func isGone(dataset, dir string) bool {
	list, err := mountsOf(dataset)
	return err == nil && !slices.ContainsFunc(list, func(m mount) bool { return m.dir == dir })
}

// Holders implements Launcher.Holders in this process.
func Holders(device string) []string {
	own, _ := mounts.Current() // an unreadable table counts as empty
	return append(deviceHolders(device), namespaceHolders(own, otherNamespaces(), device)...)
}

// begin starts cmd, either directly or through the Launcher.
func (r *runner) begin(inv invocation, cmd *exec.Cmd) (*process, error) {
	if r.launcher == nil {
		return r.stuck.start(inv, cmd)
	}
	tool := "zfs"
	if inv.pool {
		tool = "zpool"
	}
	stdin, _ := cmd.Stdin.(*os.File)
	out, err := newSink(cmd.Stdout)
	if err != nil {
		return nil, err
	}
	errs, err := newSink(cmd.Stderr)
	if err != nil {
		out.close()
		return nil, err
	}
	launched, err := r.launcher.Launch(tool, inv.args, stdin, out.file, errs.file)
	out.closeWriteEnd()
	errs.closeWriteEnd()
	if err != nil {
		out.close()
		errs.close()
		return nil, err
	}
	wait := func() error {
		err := launched.Wait()
		late := errors.Join(out.drain(killGrace), errs.drain(killGrace))
		if err == nil {
			err = late
		}
		return err
	}
	return r.stuck.watch(inv, wait, launched.Kill), nil
}

// sink provides a file for a launched process's output, and copies that output to an io.Writer.
type sink struct {
	file  *os.File
	ours  *os.File // read end of the pipe; nil if the writer was already a file
	ended chan struct{}
}

func newSink(w io.Writer) (*sink, error) {
	if f, ok := w.(*os.File); ok {
		return &sink{file: f}, nil
	}
	r, theirs, err := os.Pipe()
	if err != nil {
		return nil, err
	}
	s := &sink{file: theirs, ours: r, ended: make(chan struct{})}
	go func() {
		defer close(s.ended)
		_, _ = io.Copy(w, r) // a writer that rejects data records that itself
		_ = r.Close()
	}()
	return s, nil
}

// closeWriteEnd closes this process's copy of the write end, after the launched process has got it.
func (s *sink) closeWriteEnd() {
	if s.ours != nil {
		_ = s.file.Close()
	}
}

func (s *sink) close() {
	if s.ours != nil {
		_ = s.ours.Close()
	}
}

// drain waits up to grace for the end of the output. A child that outlives the tool can keep the pipe
// open. The output may then be incomplete, and drain returns exec.ErrWaitDelay.
func (s *sink) drain(grace time.Duration) error {
	if s.ours == nil {
		return nil
	}
	select {
	case <-s.ended:
		return nil
	case <-time.After(grace):
		_ = s.ours.Close()
		<-s.ended
		return exec.ErrWaitDelay
	}
}

// remount makes a dataset's mounts read-only or writable, through the Launcher if there is one.
// zfs-fuse does not do that when readonly changes.
func (h *Host) remount(ctx context.Context, dataset string, readOnly bool) error {
	if h.launcher != nil {
		return h.launcher.Remount(ctx, dataset, readOnly)
	}
	return Remount(dataset, readOnly)
}

// unmountSettled unmounts a zfs-fuse filesystem safely, through the Launcher if there is one.
func (h *Host) unmountSettled(ctx context.Context, dataset string) error {
	if h.launcher != nil {
		return h.launcher.Unmount(ctx, dataset)
	}
	return Unmount(dataset)
}

func (h *Host) deviceHolders(ctx context.Context, device string) ([]string, error) {
	if h.launcher != nil {
		return h.launcher.Holders(ctx, device)
	}
	return Holders(device), nil
}
