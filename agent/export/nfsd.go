package export

import (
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

// NfsdConfig of an Nfsd. All but Grace and AnyPort are required.
type NfsdConfig struct {
	// Table is the file of the table, and Dir a directory for its mounts. Neither has links in its path.
	Table, Dir string
	Namespace  netns.Namespace
	// Host is the address under which clients know this server.
	Host    string
	Threads int
	// Grace is how long after its start any client may reclaim locks, and none can open a file.
	Grace   time.Duration
	AnyPort bool
	Logger  *slog.Logger
}

// Nfsd runs the kernel's NFS server in a network namespace, with a root directory of its own. It
// does the work of rpcbind, rpc.mountd and nfsdcld, which know one server on a machine. While Run
// does not run, the kernel goes on serving the clients that it knows. Safe for concurrent use.
type Nfsd struct {
	config   NfsdConfig
	where    nfsdPlace
	ready    chan struct{} // closed when the kernel's questions are answered
	starting chan struct{} // the kernel is about to make its pipe

	changing sync.Mutex // starts and stops
	mu       sync.Mutex
	table    *table
}

// NewNfsd reads the table, if there is one. It starts nothing.
func NewNfsd(config NfsdConfig) (*Nfsd, error) {
	table, err := openTable(config.Table)
	return &Nfsd{
		config: config, where: nfsdPlace{config.Dir, config.Namespace}, table: table,
		ready: make(chan struct{}), starting: make(chan struct{}, 1),
	}, err
}

// Run answers the kernel and clients that mount, until ctx ends.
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
		network = "tcp4" // connections are looked for in the family of the address
	}
	err = in.Do(func() (err error) {
		ln, err = net.Listen(network, address)
		return err
	})
	return ln, err
}

// Apply puts the whole rule set of a mountpoint in force, under the path of want's service.
func (n *Nfsd) Apply(ctx context.Context, mountpoint string, want *tarnv1.Exports, readOnly bool) ([]*tarnv1.ReportedExport, []*tarnv1.RuleError, error) {
	export, refused, err := plan(mountpoint, want, readOnly, anyPrefix)
	if err != nil {
		return nil, nil, err
	}
	select {
	case <-n.ready:
		err = n.apply(export)
	case <-ctx.Done():
		err = context.Cause(ctx)
	}
	if err != nil {
		return nil, nil, fmt.Errorf("export %s: %w", mountpoint, err)
	}
	n.where.releaseSnapshots(ctx, export, want.GetExpiredSnapshots())
	return reported(n.config.Host, export.path(), new("")), refused, nil
}

func (n *Nfsd) apply(export Export) (err error) {
	if export.Source, err = mountedAt(export.Mountpoint); err != nil {
		return err
	}
	n.changing.Lock()
	defer n.changing.Unlock()
	if err := n.put(export); err != nil {
		return err
	}
	if err := n.where.offer(export); err != nil {
		return err
	}
	if n.where.kernel().serving() != nil {
		return n.start()
	}
	n.mu.Lock() // no answer by the former rules is on its way
	defer n.mu.Unlock()
	return n.where.flush()
}

func (n *Nfsd) put(export Export) error {
	n.mu.Lock()
	defer n.mu.Unlock()
	if err := errors.Join(checkFSID(export.FSID), n.table.taken(export)); err != nil {
		return err
	}
	return n.table.put(export)
}

// start names the server after its address. Clients of NFSv4.1 take servers of one name for one
// server: on another host that is right, and for another address it is not.
func (n *Nfsd) start() error {
	settings := [][2]string{{"portlist", "tcp " + strconv.Itoa(nfs3.PortNFS)}, {"threads", strconv.Itoa(n.config.Threads)}}
	if seconds := strconv.Itoa(int(n.config.Grace.Seconds())); n.config.Grace > 0 {
		settings = append([][2]string{{"nfsv4leasetime", seconds}, {"nfsv4gracetime", seconds}}, settings...)
	}
	select {
	case n.starting <- struct{}{}:
	default:
	}
	if err := n.where.control(serverName(n.config.Host), settings...); err != nil {
		return errors.Join(fmt.Errorf("start the kernel's NFS server: %w", err), n.where.stop())
	}
	// lockd has a grace period of its own, in which NFSv4 gives no locks either.
	return n.config.Namespace.Do(func() error { return os.WriteFile("/proc/fs/lockd/nlm_end_grace", []byte("Y"), 0) })
}

func serverName(host string) string { return "tarn-" + host }

// Remove takes a mountpoint away from every client. The server stops with its last export.
func (n *Nfsd) Remove(ctx context.Context, mountpoint string) error {
	n.mu.Lock()
	export, ok := n.table.at(mountpoint)
	n.mu.Unlock()
	if !ok {
		return nil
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
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.table.remove(mountpoint)
}

// List returns all exports by mountpoint, as recorded.
func (n *Nfsd) List(context.Context) ([]Export, error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.table.list(), nil
}
