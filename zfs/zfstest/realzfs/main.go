package realzfs

import (
	"errors"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"syscall"
	"testing"
	"time"

	"tarn/zfs"
)

// Environment of the re-executed test binary.
const (
	envDir    = "TARN_REALZFS_DIR"    // directory of the pools' files; removed by the process that created it
	envDaemon = "TARN_REALZFS_DAEMON" // pid of the zfs-fuse daemon in this namespace
)

// Kernel reports whether tests run on the kernel's ZFS rather than on zfs-fuse.
func Kernel() bool { return zfs.KernelModule() }

// Unavailable returns the reason why real ZFS is not available, or nil if it is.
func Unavailable() error {
	if os.Geteuid() != 0 {
		return errors.New("pools need root, and this is an ordinary user")
	}
	if Kernel() || os.Getenv(envDaemon) != "" {
		return nil
	}
	if _, err := exec.LookPath(daemon); err != nil {
		return errors.New("neither the kernel module is loaded nor zfs-fuse installed (Debian: apt-get install zfs-fuse)")
	}
	if _, err := os.Stat("/dev/fuse"); err != nil {
		return fmt.Errorf("zfs-fuse needs /dev/fuse: %w", err)
	}
	return errors.New("the package's TestMain does not call realzfs.Main")
}

const (
	daemon    = "/usr/sbin/zfs-fuse"
	daemonLog = "zfs-fuse.log"
)

// daemonDeath returns the wait status and the last output of a daemon that has died, and otherwise "".
// The daemon is then a zombie, and its status is the last field of /proc/PID/stat.
func daemonDeath() string {
	stat, _ := os.ReadFile("/proc/" + os.Getenv(envDaemon) + "/stat")
	fields := strings.Fields(string(stat))
	if os.Getenv(envDaemon) == "" || len(fields) < 3 || fields[2] != "Z" {
		return ""
	}
	log, _ := os.ReadFile(filepath.Join(os.Getenv(envDir), daemonLog))
	return fmt.Sprintf("zfs-fuse has died with wait status %s: %s", fields[len(fields)-1], log[max(0, len(log)-200):])
}

// Main runs a package's tests and returns the exit status. If zfs-fuse is needed, it re-executes the
// test binary in a new mount namespace.
func Main(m *testing.M) int {
	flag.Parse()
	if testing.Short() || os.Geteuid() != 0 || os.Getenv(envDaemon) != "" {
		return m.Run()
	}
	if os.Getenv(envDir) != "" {
		return runWithDaemon(m)
	}
	dir, err := os.MkdirTemp("", "tarn-realzfs-")
	if err != nil {
		return failed(err)
	}
	defer os.RemoveAll(dir) //nolint:errcheck // of pools that are gone
	if err := os.Setenv(envDir, dir); err != nil {
		return failed(err)
	}
	_, fuse := os.Stat("/dev/fuse")
	_, installed := os.Stat(daemon)
	if Kernel() || errors.Join(fuse, installed) != nil {
		return m.Run()
	}
	return reexec()
}

func failed(err error) int {
	fmt.Fprintln(os.Stderr, "realzfs:", err)
	return 1
}

// reexec runs this test binary in a new mount namespace and returns its exit status. The child is
// killed if this process dies.
func reexec() int {
	runtime.LockOSThread() // Pdeathsig fires when this thread exits
	self, err := os.Executable()
	if err != nil {
		return failed(err)
	}
	cmd := exec.Command(self, os.Args[1:]...)
	cmd.Stdin, cmd.Stdout, cmd.Stderr = os.Stdin, os.Stdout, os.Stderr
	cmd.SysProcAttr = &syscall.SysProcAttr{Unshareflags: syscall.CLONE_NEWNS, Pdeathsig: syscall.SIGKILL}
	err = cmd.Run()
	var exit *exec.ExitError
	switch {
	case errors.As(err, &exit):
		return max(exit.ExitCode(), 1)
	case err != nil:
		return failed(err)
	}
	return 0
}

// runWithDaemon runs in the re-executed binary. It starts the daemon, runs the tests, and kills the
// daemon.
func runWithDaemon(m *testing.M) int {
	runtime.LockOSThread()
	cmd, err := startDaemon(os.Getenv(envDir))
	if err != nil {
		return failed(err)
	}
	defer func() {
		_ = cmd.Process.Kill() // no pool is left, or the tests have failed
		_ = cmd.Wait()
	}()
	if err := os.Setenv(envDaemon, fmt.Sprint(cmd.Process.Pid)); err != nil {
		return failed(err)
	}
	return m.Run()
}

// startDaemon hides the system's own zfs-fuse directories and starts a daemon with new
// ones.
func startDaemon(dir string) (*exec.Cmd, error) {
	if err := syscall.Mount("", "/", "", syscall.MS_REC|syscall.MS_PRIVATE, ""); err != nil {
		return nil, fmt.Errorf("make mounts private: %w", err)
	}
	for _, at := range []string{"/var/run/zfs", "/var/lib/zfs", "/var/lock/zfs"} {
		if err := os.MkdirAll(at, 0o755); err != nil {
			return nil, err
		}
		if err := syscall.Mount("tarn", at, "tmpfs", 0, "size=16m"); err != nil {
			return nil, fmt.Errorf("mount tmpfs at %s: %w", at, err)
		}
	}
	log, err := os.Create(filepath.Join(dir, daemonLog))
	if err != nil {
		return nil, err
	}
	defer log.Close() //nolint:errcheck // the daemon has its own
	cmd := exec.Command(daemon, "--no-daemon", "--no-kstat-mount", "-m", "64")
	cmd.Stdout, cmd.Stderr, cmd.Dir = log, log, "/"
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true, Pdeathsig: syscall.SIGKILL}
	if err := cmd.Start(); err != nil {
		return nil, err
	}
	tick := time.Tick(10 * time.Millisecond)
	for range 3000 {
		if _, err := os.Stat("/var/run/zfs/zfs_socket"); err == nil {
			return cmd, nil
		}
		<-tick
	}
	_ = cmd.Process.Kill()
	text, _ := os.ReadFile(log.Name())
	return nil, fmt.Errorf("zfs-fuse does not come up: %s: %w", text, cmd.Wait())
}
