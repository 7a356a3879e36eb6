package agent

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/netip"
	"strconv"
	"strings"
	"time"

	"tarn/agent/gluster"
	"tarn/agent/mirror"
	"tarn/agent/privsep"
	"tarn/agent/replicate"
	"tarn/internal/config"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/zfs"
)

// EngineGlusterFS is the only value of writable.engine.
const EngineGlusterFS = "glusterfs"

// writableFeature is the host's capability that is "true", or else says why its pools take no writable
// shares.
const writableFeature = "writable_replication"

// WritableConfig enables shares of replication_type writable, which is experimental.
type WritableConfig struct {
	// Engine mirrors the writes: "glusterfs". Default: none, so that the host takes no such shares.
	Engine string `toml:"engine"`
	// Listen is the IP address of the replicas' NFS servers. Default 0.0.0.0.
	Listen string `toml:"listen"`
	// Ports is the range of their ports, one for each replica. Default 20490-20999.
	Ports string `toml:"ports"`
}

func (w WritableConfig) defaults() WritableConfig {
	w.Listen, w.Ports = cmp.Or(w.Listen, "0.0.0.0"), cmp.Or(w.Ports, "20490-20999")
	return w
}

// ports parses Ports. A single port is a range, too.
func (w WritableConfig) ports() (first, last uint16, ok bool) {
	from, to, _ := strings.Cut(w.Ports, "-")
	a, errFirst := strconv.ParseUint(strings.TrimSpace(from), 10, 16)
	b, errLast := strconv.ParseUint(strings.TrimSpace(cmp.Or(to, from)), 10, 16)
	return uint16(a), uint16(b), errFirst == nil && errLast == nil && 0 < a && a <= b
}

func (w WritableConfig) validate(v *config.Problems) {
	v.Check(w.Engine == "" || w.Engine == EngineGlusterFS, "writable.engine is %q; the only engine is %q", w.Engine, EngineGlusterFS)
	_, err := netip.ParseAddr(w.Listen)
	v.Check(err == nil, "writable.listen is %q, an IP address without a port is needed", w.Listen)
	_, _, ok := w.ports()
	v.Check(ok, "writable.ports is %q, a range such as \"20490-20999\" is needed", w.Ports)
}

var errNoEngine = errors.New("needs [writable] engine = \"glusterfs\" in agent.toml: apt install glusterfs-server nfs-ganesha-gluster; tarn setup --writable")

// CheckWritable returns an error, with its remedy, unless the engine of writable shares is configured
// and can run. It needs root's rights.
func (c Config) CheckWritable(ctx context.Context) error {
	if c.Writable.Engine == "" {
		return errNoEngine
	}
	return gluster.Check(ctx)
}

// openEngine creates the engine in this process. dataDir is that of the agent or of the helper.
func openEngine(cfg Config, dataDir string, dial mirror.Dialer, log *slog.Logger) (*gluster.Engine, error) {
	first, last, _ := cfg.Writable.ports()
	listen, _ := netip.ParseAddr(cfg.Writable.Listen) // Validate has checked both
	return gluster.New(gluster.Config{
		DataDir: dataDir, ExportHost: cfg.ExportHost, Listen: listen, FirstPort: first, LastPort: last, AnyPort: cfg.Export.AnyPort,
		Interfaces: cfg.Interfaces, Clock: cfg.Clock, Dial: dial, Logger: log,
	})
}

// mirrors is the agent's part of writable replication.
type mirrors struct {
	cfg     Config
	storage *hostStorage
	relay   *mirror.Relay
	engine  mirror.Engine // nil if none is configured
	// Run runs the engine, or the socket through which the helper's engine dials.
	Run func(context.Context) error
}

func newMirrors(cfg Config, storage *hostStorage, peers *peers) (*mirrors, error) {
	m := &mirrors{cfg: cfg, storage: storage, relay: peers.relay, Run: func(context.Context) error { return nil }}
	switch {
	case cfg.Writable.Engine == "":
	case cfg.Helper.Socket != "":
		m.engine = privsep.Mirror{Client: privsep.Client{Socket: cfg.Helper.Socket}}
		m.Run = func(ctx context.Context) error { return m.relay.ServeHelper(ctx, cfg.DataDir) }
	default:
		engine, err := openEngine(cfg, cfg.DataDir, m.relay.Dial, cfg.Logger)
		if err != nil {
			return nil, err
		}
		m.engine, m.Run = engine, engine.Run
	}
	return m, nil
}

// feature returns the value of writableFeature.
func (m *mirrors) feature(ctx context.Context) string {
	if m.engine == nil {
		return errNoEngine.Error()
	}
	if able := m.storage.able.Load(); able != nil && able.Engine == "zfs-fuse" {
		return "needs extended attributes, which zfs-fuse lacks: use OpenZFS"
	}
	if err := m.engine.Check(ctx); err != nil {
		return fmt.Sprintf("%.250s", err)
	}
	return "true"
}

// newReplica returns the driver of a writable share's replica, whose dataset's worker has the
// configuration dataset.
func (m *mirrors) newReplica(as *tarnv1.Assignment, dataset replicate.Config, l *hostLease, clients *connections) (*mirror.Replica, error) {
	switch {
	case m.engine == nil:
		return nil, fmt.Errorf("the share is writable, which %w", errNoEngine)
	case as.GetMirror() == nil:
		return nil, errors.New("the share was created by a control plane that has no writable replication: upgrade it, and create the share again")
	}
	if m.cfg.Storage == StorageZFS { // the engine keeps its records in extended attributes
		dataset.Initial = map[string]string{zfs.PropXattr: "sa", zfs.PropACLType: "posix"}
	}
	host, _ := m.storage.Storage.(*zfs.Host)
	return mirror.NewReplica(mirror.Config{
		Dataset: dataset, ZFS: host, Engine: m.engine, Relay: m.relay, Every: min(time.Second, m.cfg.Lease.Renew/2),
		LeaseEnd:      func() (time.Duration, bool) { return l.end(as.GetReplicaId()) },
		FormerClients: func() []string { return clients.of(as.GetShareId()) },
		NoteClients:   func(all []string) { clients.note(&tarnv1.Connections{ShareId: as.GetShareId(), Clients: all}) },
	})
}

// stopping returns exports, extended so that Remove and Suspend also stop the brick at a mountpoint. An earlier
// agent may have left it running in the helper.
func (m *mirrors) stopping(exports replicate.Exporter) replicate.Exporter {
	if m.engine == nil {
		return exports
	}
	return stoppingExports{exports, m.engine}
}

type stoppingExports struct {
	replicate.Exporter
	engine mirror.Engine
}

// Remove implements replicate.Exporter.
func (e stoppingExports) Remove(ctx context.Context, mountpoint string) error {
	return errors.Join(e.Exporter.Remove(ctx, mountpoint), e.engine.Remove(ctx, mountpoint))
}

// Suspend implements replicate.Exporter.
func (e stoppingExports) Suspend(ctx context.Context, mountpoint string) error {
	return errors.Join(e.Exporter.Suspend(ctx, mountpoint), e.engine.Remove(ctx, mountpoint))
}

// targetAddress is the lease.Target.Engine of a writable share's replica. Its lease covers only the
// service address, so the dead-man leaves the dataset alone.
const targetAddress = "address"

// droppedAddress reports whether a replica of a writable share has no service address, and is to have
// none.
func droppedAddress(as *tarnv1.Assignment, r *tarnv1.ReplicaReport) bool {
	return r.GetMirror() != nil && as.GetExports().GetService() == nil && r.GetMirror().GetRevision() == as.GetMirror().GetRevision()
}
