package export

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"tarn/agent/netns"
	"tarn/internal/durable"
	"tarn/internal/mounts"
	tarnv1 "tarn/proto/tarn/v1"
)

// GaneshaConfig configures a Ganesha. Table and Host are required, and so is either Dir with Listen,
// or Exports.
type GaneshaConfig struct {
	// Table is the path of the export table (mode 0600). Its directory must exist.
	Table string
	// Host is the name or address under which clients know this machine.
	Host string
	// AnyPort admits clients from source ports of 1024 and above. Any unprivileged program on such a
	// client can then claim to be any user.
	AnyPort bool
	// Mounts means that every share is a file system mounted at its mountpoint. A mountpoint with
	// nothing mounted is then only the underlying directory, and is not exported.
	Mounts bool

	// Dir makes the agent run a private Ganesha, whose files are in this directory (mode 0700). The
	// path must be short, because the directory holds a Unix socket.
	Dir string
	// Listen is the address at which the private Ganesha serves NFSv4.
	Listen netip.AddrPort
	// Namespace, if set, is the network namespace of the private Ganesha.
	Namespace netns.Namespace
	// Command and BusCommand are the commands for ganesha.nfsd and dbus-daemon, with leading
	// arguments.
	Command, BusCommand []string

	// Exports is a directory that an externally managed Ganesha includes in its configuration.
	Exports string
	// Bus is the D-Bus address of the externally managed Ganesha, or "system" for the system bus.
	Bus string

	Logger *slog.Logger

	name string // by which NFSv4 clients tell servers apart; default: the host's name
}

func (c GaneshaConfig) check() error {
	switch {
	case c.Table == "" || c.Host == "":
		return errors.New("ganesha exporter needs a table file and a host")
	case (c.Dir == "") == (c.Exports == ""):
		return errors.New("ganesha exporter needs a directory of its own or that of a running NFS-Ganesha, not both")
	case c.Dir != "" && (!c.Listen.IsValid() || c.Listen.Port() == 0):
		return errors.New("ganesha exporter needs an address and a port to listen on")
	case c.Dir != "" && len(ganeshaLayout{c.Dir}.busSocket()) > 100:
		return fmt.Errorf("ganesha exporter: %s is too long for a socket in it: use a shorter data_dir", c.Dir)
	case c.Dir != "":
		return checkConfigPath(c.Dir)
	}
	return nil
}

// Ganesha is an exporter that uses NFS-Ganesha. It writes one file per export for the server's next
// start, loads it into the running server over D-Bus, and reads the result back. It never touches
// exports that tarn did not create. It is safe for concurrent use.
type Ganesha struct {
	config GaneshaConfig
	where  ganeshaPlace
	runner *ganeshaRunner // nil for an externally managed Ganesha

	// datasets returns the mountpoints that may need a cover.
	datasets func(mounts.Table) []string

	mu      sync.Mutex
	table   *table
	leaving map[string]time.Time // by mountpoint: when Remove was called

	removals removals // waiting for mu
}

// ganeshaPlace holds the paths and the D-Bus address through which any process can control a Ganesha.
type ganeshaPlace struct {
	// Exports holds a file per export.
	Exports string `json:"exports"`
	// Bus is the address of the message bus.
	Bus string `json:"bus"`
	// Dir is the directory of a private Ganesha, or "" for an externally managed one.
	Dir string `json:"dir,omitempty"`
}

// NewGanesha reads the table, if there is one. It starts nothing.
func NewGanesha(config GaneshaConfig) (*Ganesha, error) {
	if err := config.check(); err != nil {
		return nil, err
	}
	if config.Logger == nil {
		config.Logger = slog.New(slog.DiscardHandler)
	}
	table, err := openTable(config.Table)
	if err != nil {
		return nil, err
	}
	g := &Ganesha{
		config: config, where: ganeshaPlace{Exports: config.Exports, Bus: config.Bus}, datasets: datasetsIn,
		table: table, leaving: map[string]time.Time{},
	}
	if config.Dir != "" {
		layout := ganeshaLayout{config.Dir}
		g.where = ganeshaPlace{Exports: layout.exports(), Bus: layout.busAddress(), Dir: config.Dir}
		g.runner = newGaneshaRunner(layout, config, g.retract)
	}
	return g, nil
}

// Run keeps a private Ganesha running until ctx ends, and then stops it. If a previous agent process
// left one running, Run reuses it without disturbing clients. For an externally managed Ganesha too,
// Run removes exports whose file system is not mounted, as happens after a boot, and covers the datasets
// that get mounted inside an export.
func (g *Ganesha) Run(ctx context.Context) error {
	var covering sync.WaitGroup
	defer covering.Wait()
	covering.Go(func() { g.keepCovers(ctx) })
	if g.runner != nil {
		return g.runner.run(ctx)
	}
	ticker := time.Tick(ganeshaPause)
	for said := false; ; said = true {
		err := g.retract(ctx)
		if err == nil {
			<-ctx.Done()
			return nil
		}
		if !said {
			g.config.Logger.Warn("NFS-Ganesha may serve what is not mounted; this is tried again", "err", err)
		}
		select {
		case <-ctx.Done():
			return nil
		case <-ticker:
		}
	}
}

// retract removes the recorded exports whose file system is not mounted, because Ganesha would serve
// the directory underneath the mountpoint. For a private Ganesha it also deletes export files that are
// not in the table.
func (g *Ganesha) retract(ctx context.Context) error {
	g.mu.Lock()
	defer g.mu.Unlock()
	if !g.config.Mounts {
		return g.where.clean()
	}
	keep := map[string]bool{}
	var errs []error
	var hidden []string
	for _, e := range g.table.list() {
		_, err := mountedAt(e.Mountpoint)
		if errors.Is(err, errNotMounted) {
			hidden, err = append(hidden, e.Mountpoint), nil
		}
		keep[g.where.file(e.Mountpoint)] = true
		errs = append(errs, err)
	}
	errs = append(errs, g.withdraw(ctx, hidden), g.where.clean())
	if g.runner == nil {
		return errors.Join(errs...)
	}
	own, err := filepath.Glob(filepath.Join(g.where.Exports, "tarn-*.conf"))
	errs = append(errs, err)
	for _, file := range own {
		if !keep[file] {
			errs = append(errs, os.Remove(file))
		}
	}
	return errors.Join(errs...)
}

// withdraw removes the exports of mountpoints in one batch. It is limited to severPatience because the
// caller holds g.mu, which blocks other operations.
func (g *Ganesha) withdraw(ctx context.Context, mountpoints []string) error {
	if len(mountpoints) == 0 {
		return nil
	}
	g.config.Logger.Warn("exports are taken away: nothing is mounted there", "mountpoints", mountpoints)
	patient, cancel := context.WithTimeout(ctx, severPatience)
	defer cancel()
	if err := g.where.sever(patient, mountpoints...); err != nil {
		return err
	}
	return g.table.change(nil, mountpoints)
}

// Apply enforces the complete rule set of a mountpoint, and returns the export location once Ganesha
// has confirmed the rules.
func (g *Ganesha) Apply(ctx context.Context, mountpoint string, want *tarnv1.Exports, readOnly bool) ([]*tarnv1.ReportedExport, []*tarnv1.RuleError, error) {
	export, refused, err := plan(mountpoint, want, readOnly, ganeshaPrefix)
	if err == nil && g.config.Namespace != netns.Host { // such a server is started for its first export
		err = g.runner.await(ctx)
	}
	if err != nil {
		return nil, nil, err
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	if err := g.apply(ctx, export); err != nil {
		return nil, nil, fmt.Errorf("export %s: %w", mountpoint, err)
	}
	return exportLocations(g.config.Host, export.path(), new(ganeshaMount(g.config.Listen))), refused, nil
}

func (g *Ganesha) apply(ctx context.Context, export Export) error {
	if err := errors.Join(checkConfigPath(export.Mountpoint), checkFSID(export.FSID)); err != nil {
		return err
	}
	var err error
	if export.Source, err = mountedAt(export.Mountpoint); err != nil && g.config.Mounts {
		return err
	}
	if err := errors.Join(g.displace(ctx, export), g.table.checkConflict(export)); err != nil {
		return err
	}
	delete(g.leaving, export.Mountpoint)
	exports := g.treeOf(export.Mountpoint)
	wasOpen := exports[export.Mountpoint].isOpen()
	exports[export.Mountpoint] = export
	wanted, err := g.wanted(exports)
	if err != nil {
		return errors.Join(err, g.outdate(export))
	}
	export = wanted[export.Mountpoint]
	inside := func(dir string) bool { return dir != export.Mountpoint && isWithin(dir, export.Mountpoint) }
	around := func(dir string) bool { return dir != export.Mountpoint && isWithin(export.Mountpoint, dir) }
	// No client is let in before the covers are there. Those who are in already get their new rules all the same.
	uncovered := g.rearrange(ctx, wanted, func(dir string) bool { return export.isOpen() && inside(dir) })
	if uncovered != nil && !wasOpen {
		return uncovered
	}
	if err := errors.Join(uncovered, g.put(ctx, export)); err != nil {
		return err
	}
	return g.rearrange(ctx, wanted, func(dir string) bool { return around(dir) || !export.isOpen() && inside(dir) })
}

// outdate deletes the file of an export whose rules have changed while Ganesha is unreachable, so that
// a starting server does not restore revoked access. The next Apply exports the share again.
func (g *Ganesha) outdate(export Export) error {
	old, _ := g.table.at(export.Mountpoint)
	sameUsers := old.Squash == export.Squash && old.anonymous() == export.anonymous()
	if old.FSID == export.FSID && old.ReadOnly == export.ReadOnly && sameUsers && slices.Equal(old.Clients, export.Clients) {
		return nil
	}
	if err := os.Remove(g.where.file(export.Mountpoint)); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}

// displace removes the export of the same share at an earlier mountpoint where nothing is mounted any
// more.
func (g *Ganesha) displace(ctx context.Context, export Export) error {
	for _, old := range g.table.rows {
		if !g.config.Mounts || old.FSID != export.FSID || old.Mountpoint == export.Mountpoint {
			continue
		}
		if _, err := mountedAt(old.Mountpoint); !errors.Is(err, errNotMounted) {
			continue // table.checkConflict reports this case
		}
		if err := g.where.sever(ctx, old.Mountpoint); err != nil {
			return err
		}
		if err := g.table.remove(old.Mountpoint); err != nil {
			return err
		}
	}
	return nil
}

// chooseID returns the export's recorded Ganesha ID if that is still usable, and a free one otherwise.
func (g *Ganesha) chooseID(export Export, inUse map[uint16]string) (uint16, error) {
	if old, ok := g.table.at(export.Mountpoint); ok && old.ID != 0 && old.FSID == export.FSID {
		if path, used := inUse[old.ID]; !used || path == export.Mountpoint {
			return old.ID, nil
		}
	}
	return exportID(export.FSID, func(id uint16) bool {
		if path, used := inUse[id]; used && path != export.Mountpoint {
			return true
		}
		return slices.ContainsFunc(g.table.rows, func(row *row) bool { return row.ID == id && row.Mountpoint != export.Mountpoint })
	})
}

// enforce makes Ganesha serve an export to exactly the given clients, and reads the result back.
func (p ganeshaPlace) enforce(ctx context.Context, b *bus, export Export, clients []ganeshaClient) error {
	file := p.file(export.Mountpoint)
	text := []byte(ganeshaText(export, clients))
	old, _ := os.ReadFile(file) // an unreadable file is rewritten
	if !bytes.Equal(old, text) {
		if err := p.write(file, text); err != nil {
			return err
		}
	}
	info, err := b.show(ctx, export.ID)
	switch {
	case errors.Is(err, errNoExport):
		err = b.add(ctx, file, export.ID)
	case err != nil:
	case info.path != export.Mountpoint:
		err = fmt.Errorf("export id %d is that of %s", export.ID, info.path)
	case info.verify(export, clients) == nil && bytes.Equal(old, text):
		return nil
	default:
		err = b.update(ctx, file, export.ID)
	}
	if err != nil {
		return err
	}
	if info, err = b.show(ctx, export.ID); err != nil {
		return fmt.Errorf("read back: %w", err)
	}
	return info.verify(export, clients)
}

// write replaces an export's file atomically. The temporary file is in a subdirectory, which
// NFS-Ganesha skips. It reads every file in the directory itself, so a temporary file left there by a
// crash could restore a removed export, or be malformed and keep the server from starting.
func (p ganeshaPlace) write(file string, text []byte) error {
	aside := filepath.Join(p.Exports, "tarn.new")
	if err := os.Mkdir(aside, 0o700); err != nil && !errors.Is(err, fs.ErrExist) {
		return err
	}
	return durable.ReplaceVia(aside, file, text)
}

// clean removes temporary files that a crash has left in the directory that Ganesha reads.
func (p ganeshaPlace) clean() error {
	left, err := filepath.Glob(filepath.Join(p.Exports, ".tarn-*.conf.*"))
	for _, file := range left {
		err = errors.Join(err, os.Remove(file))
	}
	return err
}

// verify returns an error if the export that Ganesha reports differs from the requested one.
func (i ganeshaExportInfo) verify(export Export, clients []ganeshaClient) error {
	if i.path != export.Mountpoint || i.pseudo != export.path() && i.pseudo != i.path { // Ganesha 4.3 reports the same path in both fields
		return fmt.Errorf("NFS-Ganesha serves %s at %s, want %s", i.path, i.pseudo, export.Mountpoint)
	}
	if !slices.Equal(i.clients, clients) || len(i.foreign) > 0 {
		return fmt.Errorf("NFS-Ganesha serves %s to %v %v, want %v", export.Mountpoint, i.clients, i.foreign, clients)
	}
	return nil
}

// List returns all exports by mountpoint, as recorded, without the covers.
func (g *Ganesha) List(context.Context) ([]Export, error) {
	g.mu.Lock()
	defer g.mu.Unlock()
	return slices.DeleteFunc(g.table.list(), func(e Export) bool { return e.Cover }), nil
}

// file returns the path of an export's file.
func (p ganeshaPlace) file(mountpoint string) string {
	return filepath.Join(p.Exports, "tarn-"+nameOf(mountpoint)+".conf")
}

func (p ganeshaPlace) hasFile(mountpoint string) bool {
	_, err := os.Stat(p.file(mountpoint))
	return err == nil
}
