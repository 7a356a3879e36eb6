package agent

import (
	"cmp"
	"context"
	"fmt"
	"hash/fnv"
	"maps"
	"slices"
	"strconv"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"tarn/agent/endpoint"
	"tarn/agent/export"
	"tarn/agent/pools"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/zfs"
)

const gib = float64(1 << 30)

// registration tells the control plane what this host is and has.
type registration struct {
	cfg     Config
	control *controlLink
	storage *hostStorage
	lease   *hostLease
	pools   *hostPools
	peers   *peers
	ring    *ringPart
	held    *heldSettings
	able    *prometheus.GaugeVec // what the storage can do
	exports map[string]string    // what its exports could do before it registered
	server  Exporter
	network map[string]string // what it has registered of its interfaces
}

// describe is what the control plane is told about this host.
func (r *registration) describe(ctx context.Context) *tarnv1.Host {
	status := r.pools.Status()
	host := &tarnv1.Host{
		Id: r.control.host, Name: r.cfg.Name, AvailabilityZone: r.cfg.AvailabilityZone, Address: r.cfg.Advertise,
		Backend: r.cfg.Backend, Version: r.cfg.Version, FenceClass: r.lease.class(), SessionId: r.control.session,
		Capabilities: r.storage.features(ctx, r.cfg), GossipAddress: r.ring.address(ctx), Machine: r.cfg.Machine,
	}
	r.network = r.networkFeatures(ctx)
	maps.Copy(host.Capabilities, r.network)
	if r.held.waits != nil {
		host.HeldSettings = append(host.HeldSettings, r.held.waits)
	}
	for _, p := range r.cfg.Pools {
		host.Pools = append(host.Pools, describePool(p, pools.Find(status, p.Name)))
	}
	return host
}

// describePool joins what is configured with what is there. A pool that the
// storage does not know is shown as what it is: unavailable.
func describePool(p PoolConfig, status zfs.PoolStatus) *tarnv1.Pool {
	pool := &tarnv1.Pool{
		Name: p.Name, AvailabilityZone: p.AvailabilityZone, ReplicationDomain: p.ReplicationDomain,
		TotalCapacityGib: float64(status.Size) / gib, FreeCapacityGib: float64(status.Free) / gib,
		ReservedPercentage: p.ReservedPercentage, MaxOverSubscriptionRatio: p.MaxOverSubscriptionRatio,
		ThinProvisioning: true, StorageProtocol: "NFS", Capabilities: maps.Clone(p.Capabilities),
		Health: cmp.Or(status.Health, pools.Unavailable),
	}
	if status.GUID != 0 {
		pool.Guid = status.GUID.String()
	}
	if p.ReplicationDomain != "" {
		pool.ReplicationTypes = []tarnv1.ReplicationType{
			tarnv1.ReplicationType_REPLICATION_TYPE_READABLE, tarnv1.ReplicationType_REPLICATION_TYPE_DR,
		}
	}
	return pool
}

// features are what the host can do, as share types can ask for it. A storage that does not answer can do nothing:
// the host registers all the same, and again when it does.
func (s *hostStorage) features(ctx context.Context, cfg Config) map[string]string {
	able, err := s.Capabilities(ctx)
	if err != nil {
		cfg.Logger.Error("storage does not tell what it can do", "err", err)
		return map[string]string{"storage_engine": cfg.Storage, standingFeature: "true"}
	}
	all := map[string]string{"storage_engine": able.Engine, "storage_version": able.Version}
	for name, on := range map[string]bool{
		"zfs_resume": able.Resume, "zfs_bookmarks": able.Bookmarks, "zfs_written": able.Written,
		"zfs_multi_snapshot": able.MultiSnapshot, "zfs_holds_listed": able.HoldsListed, "zfs_clones": able.Clones,
		"zfs_compressed": able.Compressed, "zfs_large_blocks": able.LargeBlocks, "zfs_raw": able.Raw,
		encryptionFeature: able.Encryption, revertFeature: true, standingFeature: true,
	} {
		all[name] = strconv.FormatBool(on)
	}
	maps.Copy(all, exportFeatures(cfg.Export.Server))
	return all
}

// revertFeature tells that this agent can take a share back to a snapshot.
const revertFeature = "revert_to_snapshot_support"

// standingFeature tells that this agent knows standing rights. The leader takes a host without it
// for one that has none.
const standingFeature = "standing_rights"

// encryptionFeature is what types with tarn:encryption=on ask of a host.
const encryptionFeature = "tarn:encryption"

const (
	// serverFeature says whether the kernel's server was started since the host was.
	serverFeature = "nfs_server"
	// openFilesFeature says whether files that clients have open go on when a share moves here or
	// away: file handles of other servers than the kernel's are those of one host.
	openFilesFeature = "nfs_open_files_move"
)

func exportFeatures(server string) map[string]string {
	switch server {
	case exportNone:
		return nil
	case exportKernel:
		serves, moves := export.KernelServes(export.KernelConfig{})
		return map[string]string{serverFeature: strconv.FormatBool(serves), openFilesFeature: strconv.FormatBool(moves)}
	}
	return map[string]string{openFilesFeature: "false"}
}

// networkFeatures stay as they were while the helper does not answer.
func (r *registration) networkFeatures(ctx context.Context) map[string]string {
	if len(r.cfg.Interfaces) == 0 {
		return endpoint.Lacking(endpoint.NoInterface)
	}
	if now, err := r.server.Features(ctx); err == nil {
		return now
	}
	if r.network == nil {
		return endpoint.Lacking("the helper does not answer")
	}
	return r.network
}

// capabilityHash changes when any of the capabilities does.
func capabilityHash(features map[string]string) uint64 {
	hash := fnv.New64a()
	for _, key := range slices.Sorted(maps.Keys(features)) {
		// A hash.Hash never fails.
		_, _ = fmt.Fprintf(hash, "%s=%s\n", key, features[key])
	}
	return hash.Sum64()
}

// Run registers anew whenever a pool has come back, or the storage with it, or an NFS
// server: what the host has and can do may be different.
func (r *registration) Run(ctx context.Context) error {
	known := r.exports
	ticker := time.NewTicker(serverEvery)
	defer ticker.Stop()
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-ticker.C:
			now := exportFeatures(r.cfg.Export.Server)
			if maps.Equal(now, known) && maps.Equal(r.networkFeatures(ctx), r.network) {
				continue
			}
			known = now
		case <-r.held.again:
		}
		if err := r.register(ctx, func() {}); err != nil {
			return err
		}
	}
}

// register announces the host until the control plane has taken note. It calls attempt before
// each try.
func (r *registration) register(ctx context.Context, attempt func()) error {
	select {
	case <-r.held.again: // this is it
	default:
	}
	host := r.describe(ctx)
	for name, on := range host.GetCapabilities() {
		if on == "true" {
			r.able.WithLabelValues(r.cfg.Name, name).Set(1)
		}
	}
	for failures := 0; ; failures++ {
		attempt()
		resp, err := call(ctx, r.control, "Register", callTimeout, r.control.Register, &tarnv1.RegisterRequest{Host: host})
		if r.control.registered.Load() == 0 { // later the answers to renewals count
			r.lease.heed(ctx, err)
		}
		if err == nil {
			r.control.registered.Store(resp.GetHost().GetRevision())
			r.peers.revoke(resp.GetRevocations())
			r.held.registered(resp.GetHost())
			r.ring.spread(host.GetCapabilities())
			r.cfg.Logger.Info("registered", "host", r.control.host, "session", r.control.session, "cluster", resp.GetClusterId())
			return nil
		}
		if ctx.Err() != nil {
			return ctx.Err()
		}
		r.cfg.Logger.Warn("control plane does not take the registration yet", "attempt", failures+1, "err", err)
		if err := backoff(ctx, failures); err != nil {
			return err
		}
	}
}
