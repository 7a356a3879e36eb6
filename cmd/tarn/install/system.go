package install

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"tarn/internal/durable"
)

// Files, directories and units of the package.
const (
	ConfigDir  = "/etc/tarn"
	NodeFile   = ConfigDir + "/controlplane.toml"
	AgentFile  = ConfigDir + "/agent.toml"
	ClientFile = ConfigDir + "/client.toml"
	NodeDir    = "/var/lib/tarn"
	AgentDir   = "/var/lib/tarn-agent"
	NodePKI    = NodeDir + "/pki"
	AgentPKI   = AgentDir + "/pki"
	NodeUnit   = "tarn-controlplane.service"
	AgentUnit  = "tarn-agent.service"
	// MailSocket is that of tarn-mail.socket.
	MailSocket = "/run/tarn-mail.sock"
	// BegunFile exists while a set-up is incomplete.
	BegunFile = ConfigDir + "/setup-begun"
)

// Exists reports whether path exists.
func Exists(path string) bool {
	_, err := os.Stat(path)
	return err == nil
}

// IsSetUp reports whether the machine has a daemon's configuration and no incomplete setup.
func IsSetUp() bool { return (Exists(NodeFile) || Exists(AgentFile)) && !Exists(BegunFile) }

// tool returns the path of a program in PATH or in the sbin directories, or "" if it is not installed.
func tool(name string) string {
	for _, dir := range []string{"", "/usr/sbin", "/sbin"} {
		if path, err := exec.LookPath(filepath.Join(dir, name)); err == nil {
			return path
		}
	}
	return ""
}

// output runs a program with a timeout, and returns its combined output without surrounding white
// space.
func output(ctx context.Context, limit time.Duration, name string, args ...string) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	cmd := exec.CommandContext(ctx, cmp.Or(tool(name), name), args...)
	cmd.Env, cmd.WaitDelay = append(os.Environ(), "LC_ALL=C"), time.Second
	out, err := cmd.CombinedOutput()
	text := strings.TrimSpace(string(out))
	if err != nil {
		return text, fmt.Errorf("%s %s: %w: %s", name, strings.Join(args, " "), err, text)
	}
	return text, nil
}

// Systemctl runs systemctl with args.
func Systemctl(ctx context.Context, args ...string) error {
	_, err := output(ctx, 15*time.Minute, "systemctl", args...)
	return err
}

// Start enables and restarts a unit.
func Start(ctx context.Context, unit string) error {
	if err := Systemctl(ctx, "enable", unit); err != nil {
		return err
	}
	return Systemctl(ctx, "restart", unit)
}

// StopAll stops and disables the units. The agent stops first, because it needs the helper to unmount
// its shares.
func StopAll(ctx context.Context) error {
	if err := Systemctl(ctx, "disable", "--now", AgentUnit, NodeUnit, "tarn-backup.timer"); err != nil {
		return err
	}
	return StopHelpers(ctx)
}

// StopHelpers stops the root helper and the dead-man.
func StopHelpers(ctx context.Context) error {
	return Systemctl(ctx, "stop", "tarn-helper.service", "tarn-deadman.service")
}

// BoundUnits returns the loaded units that are bound to the targets of shares.
func BoundUnits(ctx context.Context) []string {
	out, err := output(ctx, toolTime, "systemctl", "show", "--value", "--property=BoundBy", "tarn-share@*.target")
	if err != nil {
		return nil
	}
	return slices.Compact(slices.Sorted(strings.FieldsSeq(out)))
}

// ImportedPools returns the names of this machine's pools; none without ZFS.
func ImportedPools(ctx context.Context) ([]string, error) {
	if tool("zpool") == "" {
		return nil, nil
	}
	out, err := output(ctx, toolTime, "zpool", "list", "-H", "-o", "name")
	if err != nil && !Exists(AgentFile) && !Exists(moduleVersion) { // ZFS is installed and does not run
		return nil, nil
	}
	return strings.FieldsFunc(out, func(r rune) bool { return r == '\n' }), err
}

// Write atomically replaces the file at path and sets its mode. It creates missing directories with
// mode 0755.
func Write(path, text string, mode fs.FileMode) error {
	err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o755), durable.Replace(path, []byte(text)))
	if err != nil {
		return fmt.Errorf("write %s: %w", path, err)
	}
	return os.Chmod(path, mode)
}

// Own recursively changes the owner and group of dir to those of the file like. It follows no symbolic
// link out of dir.
func Own(dir, like string) error {
	info, err := os.Stat(like)
	if err != nil {
		return err
	}
	owner, _ := info.Sys().(*syscall.Stat_t)
	root, err := os.OpenRoot(dir)
	if err != nil {
		return err
	}
	defer root.Close() //nolint:errcheck // nothing is written through it
	return fs.WalkDir(root.FS(), ".", func(path string, _ fs.DirEntry, err error) error {
		if err = errors.Join(err, root.Lchown(path, int(owner.Uid), int(owner.Gid))); errors.Is(err, fs.ErrNotExist) {
			return nil // a daemon has replaced it
		}
		return err
	})
}
