package export

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"os"
	"strconv"
	"strings"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"tarn/agent/export/nfs3"
	"tarn/agent/netns"
	tarnv1 "tarn/proto/tarn/v1"
)

// NfsdConfig configures an Nfsd. All fields except Grace, AnyPort, Clients and Awaited are required.
type NfsdConfig struct {
	// Table is the path of the export table, and Dir is the directory for the server's mounts. Neither
	// path may contain symbolic links.
	Table, Dir string
	Namespace  netns.Namespace
	// Host is the address under which clients know this server.
	Host    string
	Threads int
	// Grace is the NFSv4 grace period: for so long after the start, any client may reclaim locks and
	// none can open a file.
	Grace   time.Duration
	AnyPort bool
	// Clients is a directory in which the NFSv4 clients are recorded, so that they can reclaim their locks after
	// a restart.
	Clients string
	// Awaited returns the fsids of the shares that this server is to export. Their clients wait until it does.
	Awaited func() []string
	Logger  *slog.Logger
}

// Nfsd is an exporter that runs the kernel's NFS server in a network namespace, with a separate root
// directory. It replaces rpcbind, rpc.mountd and nfsdcld, which support only one server per machine.
// While Run is not running, the kernel keeps serving the clients in its caches. Nfsd is safe for
// concurrent use.
type Nfsd struct {
	config   NfsdConfig
	where    nfsdPlace
	ready    chan struct{} // closed once the kernel's upcalls are being answered
	starting chan struct{} // signals that the kernel is about to create its cld pipe
	// channels carry the upcalls, by cache. The map is complete once ready is closed.
	channels map[string]*os.File

	changing sync.Mutex // serializes starting and stopping the server
	table    *sharedTable
	open     map[string]map[string]bool // by cache: the upcalls that wait for a share; guarded by table.mu
}

// NewNfsd reads the table, if there is one. It starts nothing.
func NewNfsd(config NfsdConfig) (*Nfsd, error) {
	table, err := openTable(config.Table)
	return &Nfsd{
		config: config, where: nfsdPlace{config.Dir, config.Namespace}, table: &sharedTable{table: table},
		ready: make(chan struct{}), starting: make(chan struct{}, 1), channels: map[string]*os.File{},
		open: map[string]map[string]bool{cacheClients: {}, cacheHandles: {}, cacheExports: {}},
	}, err
}

// Run answers the kernel's upcalls and the clients' mount requests until ctx ends.
func (n *Nfsd) Run(ctx context.Context) error {
	if err := n.where.mount(); err != nil {
		return err
	}
	ln, err := listen(n.config.Namespace, ":"+strconv.Itoa(nfs3.PortMapper))
	if err != nil {
		return err
	}
	group, ctx := errgroup.WithContext(ctx)
	group.Go(func() error { return nfs3.Locator{Handle: n.handle, Paths: n.paths}.Serve(ctx, ln) })
	group.Go(func() error { return n.trackClients(ctx) })
	group.Go(func() error { return n.answerCaches(ctx, group) })
	return group.Wait()
}

func listen(in netns.Namespace, address string) (ln net.Listener, err error) {
	network := "tcp"
	if in != netns.Host && strings.HasPrefix(address, "0.0.0.0:") {
		network = "tcp4" // connections are later looked up by the address's family
	}
	err = in.Do(func() (err error) {
		ln, err = net.Listen(network, address)
		return err
	})
	return ln, err
}

// Apply enforces the complete rule set of a mountpoint, which it exports under the path in want.
func (n *Nfsd) Apply(ctx context.Context, mountpoint string, want *tarnv1.Exports, readOnly bool) ([]*tarnv1.ReportedExport, []*tarnv1.RuleError, error) {
	export, refused, err := plan(mountpoint, want, readOnly, anyPrefix)
	if err != nil {
		return nil, nil, err
	}
	select {
	case <-n.ready:
		err = n.apply(export, want.GetService().GetLockHolders())
	case <-ctx.Done():
		err = context.Cause(ctx)
	}
	if err != nil {
		return nil, nil, fmt.Errorf("export %s: %w", mountpoint, err)
	}
	n.answerOpenUpcalls()
	n.where.releaseSnapshots(ctx, export, want.GetExpiredSnapshots())
	return exportLocations(n.config.Host, export.path(), new("")), refused, nil
}

func (n *Nfsd) apply(export Export, lockHolders [][]byte) (err error) {
	if export.Source, err = mountedAt(export.Mountpoint); err != nil {
		return err
	}
	if err := n.table.edit(func() error { return n.put(export) }, nil); err != nil {
		return err
	}
	n.changing.Lock()
	defer n.changing.Unlock()
	if !export.Member { // a member comes with the mounts of its group's root
		if err := n.where.offer(export); err != nil {
			return err
		}
		if n.where.kernel().checkRunning() != nil {
			n.expect(lockHolders)
			return n.start()
		}
	} else if n.where.kernel().checkRunning() != nil {
		return nil
	}
	n.table.mu.Lock() // wait for any upcall answer that is based on the old rules
	defer n.table.mu.Unlock()
	return n.where.flush()
}

// put is an edit of the table.
func (n *Nfsd) put(export Export) error {
	if err := errors.Join(checkFSID(export.FSID), n.table.checkConflict(export)); err != nil {
		return err
	}
	if _, served := n.table.at(export.Mountpoint); !served && len(n.open[cacheClients])+len(n.open[cacheHandles]) > 0 {
		if err := reconnect(n.config.Namespace, export); err != nil {
			n.config.Logger.Warn("a request that has waited for the share may be refused", "mountpoint", export.Mountpoint, "err", err)
		}
	}
	return n.table.put(export)
}

// start starts the kernel's server, with a name derived from its address. NFSv4.1 clients treat
// servers with the same name as one server. That is correct when the address moves to another host,
// and would be wrong for two addresses on one host.
func (n *Nfsd) start() error {
	seconds := strconv.Itoa(int(cmp.Or(n.config.Grace, leaseTime).Seconds()))
	settings := [][2]string{
		{"nfsv4leasetime", seconds}, {"nfsv4gracetime", seconds}, {"portlist", "tcp " + strconv.Itoa(nfs3.PortNFS)}, {"threads", strconv.Itoa(n.config.Threads)},
	}
	select {
	case n.starting <- struct{}{}:
	default:
	}
	if err := n.where.control(serverName(n.config.Host), settings...); err != nil {
		return errors.Join(fmt.Errorf("start the kernel's NFS server: %w", err), n.where.stop())
	}
	// End lockd's separate grace period, during which NFSv4 grants no locks either.
	return n.config.Namespace.Do(func() error { return os.WriteFile("/proc/fs/lockd/nlm_end_grace", []byte("Y"), 0) })
}

func serverName(host string) string { return "tarn-" + host }

// Remove removes the export of a mountpoint. It stops the server if that was the last export.
func (n *Nfsd) Remove(ctx context.Context, mountpoint string) error {
	n.table.mu.Lock()
	export, ok := n.table.at(mountpoint)
	n.table.mu.Unlock()
	if !ok {
		return nil
	}
	if export.Member {
		return n.removeMember(export)
	}
	n.changing.Lock()
	err := errors.Join(n.where.withdraw(export), n.where.stopIfIdle())
	n.changing.Unlock()
	if err == nil {
		err = n.where.release(ctx, export)
	}
	if err != nil {
		return fmt.Errorf("remove export %s: %w", mountpoint, err)
	}
	return n.forget(mountpoint)
}

func (n *Nfsd) forget(mountpoint string) error {
	return n.table.edit(func() error { return n.table.remove(mountpoint) }, nil)
}

// removeMember removes the export of a member. Its mount in the server's root goes with its real mount.
func (n *Nfsd) removeMember(export Export) error {
	if err := n.forget(export.Mountpoint); err != nil || n.where.kernel().checkRunning() != nil {
		return err
	}
	return errors.Join(unlessGone(n.where.flush()), n.where.kernel().unlock(export.Mountpoint))
}

// List returns all exports by mountpoint, as recorded.
func (n *Nfsd) List(context.Context) ([]Export, error) {
	return n.table.exports(), nil
}
