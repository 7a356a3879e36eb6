package export

import (
	"context"
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"net/netip"
	"os"
	"strconv"
	"time"

	"tarn/agent/netns"
	tarnv1 "tarn/proto/tarn/v1"
)

// Volume is a private NFS-Ganesha whose only export is a GlusterFS volume. Unlike Ganesha, it does not
// run the processes: the caller knows when the server may live, and kills it to end the export.
type Volume struct {
	// Dir holds the server's files. The path must be short, because the directory holds a Unix socket.
	Dir string
	// Host, Listen, Namespace and AnyPort are as in GaneshaConfig.
	Host      string
	Listen    netip.AddrPort
	Namespace netns.Namespace
	AnyPort   bool
	// Path is the path that clients mount.
	Path string
	// ID is the volume's UUID. Servers with the same ID have the same file handles.
	ID string
	// Source is the address at whose port 24007 the server asks for the volume called Name.
	Source netip.Addr
	Name   string
	// Log is the log file of the server and of its GlusterFS client.
	Log string
}

// record is empty, because no export outlives the server.
func (Volume) record() record { return record{} }

// Location returns the export location.
func (v Volume) Location() *tarnv1.ReportedExport {
	return exportLocations(v.Host, v.Path, new(ganeshaMount(v.Listen)))[0]
}

// RefusedRules returns the errors of the rules that NFS-Ganesha cannot enforce.
func RefusedRules(want *tarnv1.Exports) []*tarnv1.RuleError {
	_, refused := clientsOf(want.GetRules(), false, ganeshaPrefix)
	return refused
}

func (v Volume) plan(want *tarnv1.Exports) (Export, error) {
	export, _, err := plan(v.Path, &tarnv1.Exports{Rules: want.GetRules(), Squash: want.GetSquash(), Fsid: v.ID, Path: v.Path}, false, ganeshaPrefix)
	export.Anonymous = anonymousOf(want)
	if err = errors.Join(err, checkConfigPath(v.Dir), checkConfigPath(v.Log), checkFSID(v.ID)); err != nil {
		return export, err
	}
	// Upcalls only invalidate caches, and the server has none.
	export.FSAL = fmt.Sprintf("Name = GLUSTER; Hostname = %q; Volume = %q; glfs_log = %q; enable_upcall = false;", v.Source, v.Name, v.Log)
	export.Twice = true
	export.ID, err = exportID(v.ID, func(uint16) bool { return false })
	return export, err
}

func (v Volume) place() ganeshaPlace {
	layout := ganeshaLayout{v.Dir}
	return ganeshaPlace{Exports: layout.exports(), Bus: layout.busAddress(), Dir: v.Dir}
}

// Start replaces the files in Dir, and has spawn start the message bus and then the server. The server
// reads its export before it listens, so a waiting client never finds its file handles stale.
func (v Volume) Start(ctx context.Context, want *tarnv1.Exports, spawn func(env []string, command ...string) error) error {
	export, err := v.plan(want)
	if err != nil {
		return err
	}
	layout := ganeshaLayout{v.Dir}
	r := newGaneshaRunner(layout, GaneshaConfig{Host: v.Host, Listen: v.Listen, Namespace: v.Namespace, name: serverName(v.Host + "-" + v.ID)}, nil)
	r.config += "MDCACHE {\n\tDir_Chunk = 0;\n}\n" // cached names would hide changes through other servers
	text := ganeshaText(export, ganeshaClients(export, v.AnyPort))
	if err := errors.Join(os.RemoveAll(v.Dir), r.write(), os.WriteFile(v.place().file(v.Path), []byte(text), 0o600)); err != nil {
		return err
	}
	if err := spawn(nil, r.bus...); err != nil {
		return err
	}
	if err := v.until(ctx, r.pingBus); err != nil {
		return err
	}
	// The epoch is the write verifier. By default it is the second of the start, which two servers can share.
	epoch := strconv.Itoa(1 + rand.N(math.MaxInt32-1))
	err = spawn([]string{"DBUS_SYSTEM_BUS_ADDRESS=" + layout.busAddress()},
		"ganesha.nfsd", "-F", "-f", layout.config(), "-p", layout.pidFile(), "-L", v.Log, "-E", epoch)
	if err != nil {
		return err
	}
	return v.until(ctx, r.answers)
}

// until retries ask until it succeeds or ctx ends, for at most three times ganeshaStart: the server
// also has to reach its bricks.
func (v Volume) until(ctx context.Context, ask func(context.Context) error) error {
	ctx, cancel := context.WithTimeout(ctx, 3*ganeshaStart)
	defer cancel()
	for ticker := time.Tick(ganeshaPoll / 4); ask(ctx) != nil; {
		select {
		case <-ctx.Done():
			return fmt.Errorf("NFS-Ganesha does not answer, see %s: %w", v.Log, context.Cause(ctx))
		case <-ticker:
		}
	}
	return nil
}

// Enforce makes the running server admit exactly the clients in want, and reads the result back.
func (v Volume) Enforce(ctx context.Context, want *tarnv1.Exports) error {
	export, err := v.plan(want)
	if err != nil {
		return err
	}
	b, err := dialBus(ctx, v.place().Bus)
	if err != nil {
		return err
	}
	defer b.close()
	return v.place().enforce(ctx, b, export, ganeshaClients(export, v.AnyPort))
}

// Watch returns an error when the server has stopped answering, and nil when ctx ends.
func (v Volume) Watch(ctx context.Context) error {
	return waitUntilHung(ctx, askEvery, func(ctx context.Context) error {
		return v.Namespace.Do(func() error { return Ask(ctx, v.Listen.String(), 4) })
	})
}
