package export

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"tarn/internal/durable"
	tarnv1 "tarn/proto/tarn/v1"
)

// KernelConfig configures a Kernel. Table and Host are required.
type KernelConfig struct {
	// Table is the path of the export table (mode 0600). Its directory must exist.
	Table string
	// Host is the name or address under which clients know this machine.
	Host string
	// Dir holds a file per export, which the server reads at boot. Default /etc/exports.d.
	Dir string
	// File is the main table of exports, which tarn only reads. Default /etc/exports.
	File string
	// Permits holds a link for each export that is in force. It must be empty after a boot. Default
	// /run/tarn-exports.
	Permits string
	// Command is exportfs and its first arguments. Default exportfs.
	Command []string
	// Etab is the file in which exportfs keeps the active exports. Default /var/lib/nfs/etab.
	Etab string
	// Proc is the server's control file system. Default /proc/fs/nfsd.
	Proc string
	// Caches is the directory of the server's RPC caches. Default /proc/thread-self/net/rpc, because
	// the main thread, which /proc/net shows, may be in another network namespace.
	Caches string
	// AnyPort admits clients from source ports of 1024 and above. Any unprivileged program on such a
	// client can then claim to be any user.
	AnyPort bool
	// Logger may be nil.
	Logger *slog.Logger
}

func (c KernelConfig) defaults() KernelConfig {
	c.Dir = cmp.Or(c.Dir, "/etc/exports.d")
	c.Logger = cmp.Or(c.Logger, slog.New(slog.DiscardHandler))
	c.File = cmp.Or(c.File, "/etc/exports")
	c.Permits = cmp.Or(c.Permits, "/run/tarn-exports")
	c.Etab = cmp.Or(c.Etab, "/var/lib/nfs/etab")
	c.Proc = cmp.Or(c.Proc, "/proc/fs/nfsd")
	c.Caches = cmp.Or(c.Caches, "/proc/thread-self/net/rpc")
	if len(c.Command) == 0 {
		c.Command = []string{"exportfs"}
	}
	return c
}

// commandTimeout is the timeout of one run of exportfs, which may wait for a lock that another run
// holds. A fence sets a shorter one.
const commandTimeout = 2 * time.Minute

// commandGrace is how long a killed exportfs may take to exit.
const commandGrace = time.Second

// Kernel is an exporter that uses the Linux kernel's NFS server. It has full control of its
// mountpoints, and unexports them from every client that the rules do not name. It never touches the
// exports of other paths. It is safe for concurrent use.
type Kernel struct {
	config KernelConfig

	mu    sync.Mutex
	table *table
	ended map[string]bool // the fsids, in hex, of the exports that this process has removed

	removals removals // waiting for mu
}

// NewKernel reads the table, if there is one. It changes nothing.
func NewKernel(config KernelConfig) (*Kernel, error) {
	if config.Table == "" || config.Host == "" {
		return nil, errors.New("kernel exporter needs a table file and a host")
	}
	config = config.defaults()
	table, err := openTable(config.Table)
	if err != nil {
		return nil, err
	}
	return &Kernel{config: config, table: table, ended: map[string]bool{}}, nil
}

// Apply enforces the complete rule set of a mountpoint, and returns the export location once etab
// confirms the rules. The mountpoint must be mounted.
func (k *Kernel) Apply(ctx context.Context, mountpoint string, want *tarnv1.Exports, readOnly bool) ([]*tarnv1.ReportedExport, []*tarnv1.RuleError, error) {
	export, refused, err := plan(mountpoint, want, readOnly, anyPrefix)
	if err != nil {
		return nil, nil, err
	}
	if err := k.apply(ctx, export); err != nil {
		return nil, nil, fmt.Errorf("export %s: %w", mountpoint, err)
	}
	k.releaseSnapshots(ctx, mountedSnapshots(mountpoint, want.GetExpiredSnapshots()))
	return exportLocations(k.config.Host, mountpoint, new("")), refused, nil
}

func (k *Kernel) apply(ctx context.Context, export Export) error {
	k.mu.Lock()
	defer k.mu.Unlock()
	if err := errors.Join(checkConfigPath(export.Mountpoint), checkFSID(export.FSID)); err != nil {
		return err
	}
	if err := mounted(export.Mountpoint); err != nil {
		return err
	}
	export.Source, _ = mountedAt(export.Mountpoint) // just verified to be mounted
	if err := errors.Join(k.displace(ctx, export), k.table.checkConflict(export)); err != nil {
		return err
	}
	entries, err := k.entries(export)
	if err != nil {
		return err
	}
	k.noteEnd(export.Mountpoint) // the fsid may be another one now
	defer k.answerOpenQuestions()
	// Record the export first, so that the dead-man knows every export that is in force.
	if err := k.table.put(export); err != nil {
		return err
	}
	if len(k.table.rows) == maxBrowsable+1 {
		err = k.withdrawSnapshots(ctx)
	}
	return errors.Join(err, k.offerAndPermit(ctx, export, entries))
}

// offerAndPermit gives a waiting export its permit only when the new rules are in force. An export that was served
// without a permit gets that first, so that its clients notice nothing.
func (k *Kernel) offerAndPermit(ctx context.Context, export Export, entries []kernelEntry) error {
	table, err := k.etab()
	if err == nil && (len(table.at(export.Mountpoint)) == 0 || !k.needsPermit(table, export.Mountpoint)) {
		err = k.permit(export)
	}
	if err = cmp.Or(err, k.offer(ctx, export, entries)); err != nil {
		return err
	}
	return k.permit(export)
}

func (k *Kernel) entries(export Export) ([]kernelEntry, error) {
	permit := k.permitOption(export.Mountpoint)
	entries, err := kernelEntries(export, k.config.AnyPort, permit, asNetworks)
	if errors.Is(err, errOverlap) {
		return kernelEntries(export, k.config.AnyPort, permit, asAddresses)
	}
	return entries, err
}

// displace removes the export of the same share at an earlier mountpoint where nothing is mounted any
// more. Nothing else would remove that export.
func (k *Kernel) displace(ctx context.Context, export Export) error {
	for _, old := range k.table.rows {
		at := old.Mountpoint
		if old.FSID != export.FSID || at == export.Mountpoint || mounted(at) == nil {
			continue
		}
		if err := k.sever(ctx, at)[at]; err != nil {
			return err
		}
		if err := k.table.remove(at); err != nil {
			return err
		}
	}
	return nil
}

// List returns all exports by mountpoint, as recorded.
func (k *Kernel) List(context.Context) ([]Export, error) {
	k.mu.Lock()
	defer k.mu.Unlock()
	all := k.table.list()
	for i, e := range all {
		all[i].Waits = !k.permitted(e.Mountpoint)
	}
	return all, nil
}

// enforce runs exportfs until etab has exactly the given entries for mountpoint, and verifies that.
func (k *Kernel) enforce(ctx context.Context, mountpoint string, entries []kernelEntry) error {
	table, err := k.etab()
	if err != nil {
		return err
	}
	change := changeAt(table, mountpoint, entries)
	if obstacle := errors.Join(table.checkCrossmnt(mountpoint), k.checkRunning()); obstacle != nil {
		return errors.Join(k.revoke(ctx, change.gone), obstacle) // a start of the server would restore the old entries
	}
	if len(change.gone) == 0 && len(change.byOptions) == 0 {
		return nil
	}
	if err := k.carryOut(ctx, change); err != nil {
		return err
	}
	if table, err = k.etab(); err != nil {
		return err
	}
	return k.verify(table, mountpoint, entries)
}

// etabChange has the arguments for exportfs that change the entries of one path.
type etabChange struct {
	gone      []string
	byOptions map[string][]string
	// replaces means that gone has all present entries, or one for clients that keep access.
	replaces bool
}

func changeAt(table etab, mountpoint string, entries []kernelEntry) etabChange {
	have, c := table.at(mountpoint), etabChange{byOptions: map[string][]string{}}
	for client := range have {
		if !slices.ContainsFunc(entries, func(e kernelEntry) bool { return e.client == client }) {
			c.gone = append(c.gone, exportArgument(client, mountpoint))
			c.replaces = c.replaces || slices.ContainsFunc(entries, func(e kernelEntry) bool { return overlap(e.client, client) })
		}
	}
	slices.Sort(c.gone)
	for _, e := range entries {
		if options, ok := have[e.client]; !ok || !e.inForce(options) {
			c.byOptions[e.options] = append(c.byOptions[e.options], exportArgument(e.client, mountpoint))
		}
	}
	c.replaces = c.replaces || len(have) > 0 && len(c.gone) == len(have)
	return c
}

// overlap reports whether two clients may have an address in common. A name may stand for any.
func overlap(a, b string) bool {
	one, _ := ParsePrefix(a)
	other, _ := ParsePrefix(b)
	return !one.IsValid() || !other.IsValid() || one.Overlaps(other)
}

// grantFirstFor is how long a grant may delay a revocation.
const grantFirstFor = 10 * time.Second

// carryOut revokes before it grants, unless clients that keep access would be refused in between, or the path
// would lose its last entry. After nfs-utils 2.9.1 that ends the NFSv4 state of its clients.
func (k *Kernel) carryOut(ctx context.Context, c etabChange) error {
	if c.replaces {
		briefly, cancel := context.WithTimeout(ctx, grantFirstFor)
		defer cancel()
		return errors.Join(k.grant(briefly, c.byOptions), k.revoke(context.WithoutCancel(ctx), c.gone))
	}
	if err := k.revoke(ctx, c.gone); err != nil {
		return err
	}
	return k.grant(ctx, c.byOptions)
}

func (k *Kernel) revoke(ctx context.Context, clients []string) error {
	return k.exportfsEach(ctx, []string{"-u"}, clients)
}

// grant exports to clients, which are listed by their options.
func (k *Kernel) grant(ctx context.Context, byOptions map[string][]string) error {
	for options, clients := range byOptions {
		if err := k.exportfsEach(ctx, []string{"-i", "-o", options}, clients); err != nil {
			return err
		}
	}
	return nil
}

func (k *Kernel) verify(table etab, mountpoint string, entries []kernelEntry) error {
	if err := table.checkCrossmnt(mountpoint); err != nil {
		return err
	}
	have := table.at(mountpoint)
	for _, e := range entries {
		if options, ok := have[e.client]; !ok || !e.inForce(options) {
			return fmt.Errorf("read back from %s: %s is not exported to %s as asked", k.config.Etab, mountpoint, e.client)
		}
	}
	if len(have) != len(entries) {
		return fmt.Errorf("read back from %s: %s is exported to %d clients, want %d", k.config.Etab, mountpoint, len(have), len(entries))
	}
	return nil
}

// KernelObstacle returns an error if an export with crossmnt would keep the kernel's server from enforcing a share's
// rules at mountpoint.
func KernelObstacle(config KernelConfig, mountpoint string) error {
	table, _ := (&Kernel{config: config.defaults()}).etab() // Apply reports an unreadable etab
	return table.checkCrossmnt(mountpoint)
}

// etab reads and parses the list of active exports.
func (k *Kernel) etab() (etab, error) {
	data, err := os.ReadFile(k.config.Etab)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, fmt.Errorf("read what is exported: %w", err)
	}
	all, err := parseEtab(data)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", k.config.Etab, err)
	}
	return all, nil
}

// file returns the path of an export's file.
func (k *Kernel) file(mountpoint string) string {
	return filepath.Join(k.config.Dir, "tarn-"+nameOf(mountpoint)+".exports")
}

// nameOf returns the name for the files of an export. It is a hash, so it contains no caller's text.
func nameOf(mountpoint string) string {
	sum := sha256.Sum256([]byte(mountpoint))
	return hex.EncodeToString(sum[:8])
}

func (k *Kernel) writeFile(mountpoint string, entries, snapshots []kernelEntry) error {
	file, text := k.file(mountpoint), append(kernelText(mountpoint, entries), exportLine(mountpoint+controlDir, snapshots)...)
	if old, err := os.ReadFile(file); err == nil && bytes.Equal(old, text) {
		return nil
	}
	if err := os.MkdirAll(k.config.Dir, 0o755); err != nil {
		return err
	}
	return durable.Replace(file, text)
}

// checkRunning returns an error unless the kernel's NFS server has running threads.
func (k *Kernel) checkRunning() error {
	data, err := os.ReadFile(filepath.Join(k.config.Proc, "threads"))
	if err != nil || strings.TrimSpace(string(data)) == "0" {
		return errors.New("the kernel's NFS server does not run: start it (systemctl start nfs-server)")
	}
	return nil
}

func (k *Kernel) exportfs(ctx context.Context, args []string) error {
	ctx, cancel := context.WithTimeout(ctx, commandTimeout)
	defer cancel()
	cmd := exec.CommandContext(ctx, k.config.Command[0], append(slices.Clone(k.config.Command[1:]), args...)...)
	cmd.Env = append(os.Environ(), "LC_ALL=C")
	cmd.WaitDelay = commandGrace // its children may keep the output pipe open
	var out []byte
	ended := make(chan error, 1)
	go func() {
		var err error
		out, err = cmd.CombinedOutput()
		ended <- err
	}()
	var err error
	select {
	case err = <-ended:
	case <-ctx.Done():
		select {
		case err = <-ended:
		case <-time.After(2 * commandGrace): // stuck in the kernel; do not block other callers
			return fmt.Errorf("%s %s: it does not end: %w", k.config.Command[0], args[0], ctx.Err())
		}
	}
	if err != nil {
		return fmt.Errorf("%s %s: %w: %s", k.config.Command[0], args[0], err, bytes.TrimSpace(out))
	}
	return nil
}

// mounted returns nil when a file system is mounted at path.
func mounted(path string) error {
	var here, above syscall.Stat_t
	if err := syscall.Stat(path, &here); err != nil {
		return fmt.Errorf("nothing is mounted: %w", err)
	}
	if err := syscall.Stat(filepath.Dir(path), &above); err != nil {
		return fmt.Errorf("nothing is mounted: %w", err)
	}
	if here.Dev == above.Dev || isCovered(path) {
		return fmt.Errorf("nothing is mounted at %s", path)
	}
	return nil
}
