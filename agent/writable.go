package agent

import (
	"context"
	"errors"
	"fmt"
	"time"

	"tarn/agent/conf"
	"tarn/agent/hostparts"
	"tarn/agent/mirror"
	"tarn/agent/privsep"
	"tarn/agent/replicate"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/zfs"
)

// writableFeature is the host's capability that is "true", or else says why its pools take no writable
// shares.
const writableFeature = "writable_replication"

// mirrors is the agent's part of writable replication.
type mirrors struct {
	cfg     Config
	storage *hostStorage
	relay   *mirror.Relay
	engine  mirror.Engine // nil if none is configured
	// Run runs the engine, or the socket through which the helper's engine dials.
	Run func(context.Context) error
}

func newMirrors(cfg Config, storage *hostStorage, relay *mirror.Relay) (*mirrors, error) {
	m := &mirrors{cfg: cfg, storage: storage, relay: relay, Run: func(context.Context) error { return nil }}
	switch {
	case cfg.Writable.Engine == "":
	case cfg.Helper.Socket != "":
		m.engine = privsep.Mirror{Client: privsep.Client{Socket: cfg.Helper.Socket}}
		m.Run = func(ctx context.Context) error { return m.relay.ServeHelper(ctx, cfg.DataDir) }
	default:
		engine, err := hostparts.OpenEngine(cfg, cfg.DataDir, m.relay.Dial, cfg.Logger)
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
		return hostparts.ErrNoEngine.Error()
	}
	if able := m.storage.lastKnown(); able != nil && able.Engine == "zfs-fuse" {
		return "needs extended attributes, which zfs-fuse lacks: use OpenZFS"
	}
	if err := m.engine.Check(ctx); err != nil {
		return fmt.Sprintf("%.250s", err)
	}
	return "true"
}

// durablePools says of each pool on ZFS whether a power cut leaves the engine's records intact. A pool that cannot be asked does
// not count as durable. One that is known to be durable is not asked again.
func (m *mirrors) durablePools(ctx context.Context, known map[string]bool) map[string]bool {
	host, onZFS := m.storage.Storage.(*zfs.Host)
	if m.engine == nil || !onZFS {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, serverEvery)
	defer cancel()
	durable := map[string]bool{}
	for _, p := range m.cfg.Pools {
		if durable[p.Name] = known[p.Name]; !durable[p.Name] {
			durable[p.Name], _ = host.LogsAttributes(ctx, p.Name) // false with an error
		}
	}
	return durable
}

// newReplica returns the driver of a writable share's replica, whose dataset's worker has the
// configuration dataset.
func (m *mirrors) newReplica(as *tarnv1.Assignment, dataset replicate.Config, end leaseEnd, clients *connections) (*mirror.Replica, error) {
	switch {
	case m.engine == nil:
		return nil, fmt.Errorf("the share is writable, which %w", hostparts.ErrNoEngine)
	case as.GetMirror() == nil:
		return nil, errors.New("the share was created by a control plane that has no writable replication: upgrade it, and create the share again")
	}
	if m.cfg.Storage == conf.StorageZFS { // the engine keeps its records in extended attributes
		dataset.Initial = map[string]string{zfs.PropXattr: "sa", zfs.PropACLType: "posix"}
	}
	host, _ := m.storage.Storage.(*zfs.Host)
	return mirror.NewReplica(mirror.Config{
		Dataset: dataset, ZFS: host, Engine: m.engine, Relay: m.relay, Every: min(time.Second, m.cfg.Lease.Renew/2),
		LeaseEnd:      func() (time.Duration, bool) { return end(as.GetReplicaId()) },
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

// droppedAddress reports whether a replica of a writable share has no service address, and is to have
// none.
func droppedAddress(as *tarnv1.Assignment, r *tarnv1.ReplicaReport) bool {
	return r.GetMirror() != nil && as.GetExports().GetService() == nil && r.GetMirror().GetRevision() == as.GetMirror().GetRevision()
}
