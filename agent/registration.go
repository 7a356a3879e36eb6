package agent

import (
	"cmp"
	"context"
	"maps"
	"strconv"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"tarn/agent/conf"
	"tarn/agent/endpoint"
	"tarn/agent/export"
	"tarn/agent/hostparts"
	"tarn/agent/pools"
	"tarn/agent/ring"
	"tarn/internal/config"
	"tarn/internal/extraspec"
	"tarn/internal/loop"
	"tarn/internal/machine"
	"tarn/internal/release"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/zfs"
)

const gib = float64(1 << 30)

// registration registers the host, its pools and its capabilities with the control plane.
type registration struct {
	cfg      Config
	control  *controlLink
	storage  *hostStorage
	lease    registeredLease
	pools    *hostPools
	revoke   func(*tarnv1.Revocations)
	again    loop.Signal // asks for a new registration
	ring     *ring.Member
	held     *heldSettings
	able     *prometheus.GaugeVec // metric of the storage's capabilities
	exports  map[string]string    // capabilities of the NFS server at startup
	server   hostparts.Exporter
	network  map[string]string // network capabilities last registered
	mirrors  *mirrors
	mirrored string          // the value of writableFeature that was last registered
	durable  map[string]bool // the result of mirrors.durablePools that was last registered
	gossiped string          // the gossip address that was last registered
}

// registeredLease is the part of the lease that a registration needs.
type registeredLease interface {
	Class() tarnv1.FenceClass
	NoteAnswer(ctx context.Context, err error)
}

// describe returns the host record to register.
func (r *registration) describe(ctx context.Context) *tarnv1.Host {
	status := r.pools.Status()
	host := &tarnv1.Host{
		Id: r.control.host, Name: r.cfg.Name, AvailabilityZone: r.cfg.AvailabilityZone, Address: r.cfg.Advertise,
		Backend: r.cfg.Backend, Version: r.cfg.Version, FenceClass: r.lease.Class(), SessionId: r.control.session,
		Capabilities: r.storage.features(ctx, r.cfg), GossipAddress: r.ring.Address(ctx), Machine: r.cfg.Machine,
		Release: uint32(cmp.Or(r.cfg.Release, release.Current)),
	}
	if host.Offsite = r.cfg.Offsite.Enabled; host.GetOffsite() {
		host.Address = ""
	}
	r.network, r.gossiped = r.networkFeatures(ctx), host.GetGossipAddress()
	maps.Copy(host.Capabilities, r.network)
	r.mirrored, r.durable = r.mirrors.feature(ctx), r.mirrors.durablePools(ctx, nil)
	host.Capabilities[writableFeature] = r.mirrored
	host.Capabilities[config.AdminCapability] = r.cfg.Admin.Listen
	if address := r.cfg.NFSAddress(); address != "" {
		host.Capabilities[config.NFSCapability] = address
	}
	if r.cfg.HasTwoAddresses() {
		host.Capabilities[machine.ClientAddressCapability] = r.cfg.ExportHost
	}
	if r.held.waits != nil {
		host.HeldSettings = append(host.HeldSettings, r.held.waits)
	}
	host.HeldSettings = append(host.HeldSettings, openBases(r.cfg)...)
	for _, p := range r.cfg.Pools {
		pool := describePool(p, pools.Find(status, p.Name))
		pool.Capabilities = r.pools.keyOf(p.Name).addTo(pool.GetCapabilities())
		if durable, onZFS := r.durable[p.Name]; onZFS {
			configured := pool.GetCapabilities()
			pool.Capabilities = map[string]string{extraspec.LogsAttributesCapability: strconv.FormatBool(durable)}
			maps.Copy(pool.Capabilities, configured)
		}
		if r.mirrored == "true" && p.ReplicationDomain != "" {
			pool.ReplicationTypes = append(pool.ReplicationTypes, tarnv1.ReplicationType_REPLICATION_TYPE_WRITABLE)
		}
		host.Pools = append(host.Pools, pool)
	}
	return host
}

// describePool combines a pool's configuration with its observed status. A pool without a status is
// described as unavailable.
func describePool(p conf.PoolConfig, status zfs.PoolStatus) *tarnv1.Pool {
	pool := &tarnv1.Pool{
		Name: p.Name, FormerName: p.FormerName, AvailabilityZone: p.AvailabilityZone, ReplicationDomain: p.ReplicationDomain,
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

// features returns the host's capabilities, which share types can require. If the storage has never
// responded, it leaves those of the storage out: the host registers anyway, and again once a pool works.
func (s *hostStorage) features(ctx context.Context, cfg Config) map[string]string {
	all := map[string]string{"storage_engine": cfg.Storage}
	for _, name := range constantFeatures() {
		all[name] = "true"
	}
	maps.Copy(all, exportFeatures(cfg.Export.Server))
	if _, err := s.Capabilities(ctx); err != nil {
		cfg.Logger.Error("storage does not tell what it can do", "err", err)
	}
	able := s.lastKnown()
	if able == nil {
		return all
	}
	all["storage_engine"], all["storage_version"] = able.Engine, able.Version
	for name, on := range map[string]bool{
		"zfs_resume": able.Resume, "zfs_bookmarks": able.Bookmarks, "zfs_written": able.Written,
		"zfs_multi_snapshot": able.MultiSnapshot, "zfs_holds_listed": able.HoldsListed, "zfs_clones": able.Clones,
		"zfs_compressed": able.Compressed, "zfs_large_blocks": able.LargeBlocks, "zfs_raw": able.Raw,
		encryptionFeature: able.Encryption,
	} {
		all[name] = strconv.FormatBool(on)
	}
	return all
}

// constantFeatures returns the flags that every host has. A leader of 0.9, the log's rules and share types read them.
// Add none: new behaviour asks package release.
func constantFeatures() []string {
	return []string{
		extraspec.RevertKey, extraspec.BackupKey, extraspec.OneInstantKey, extraspec.AnonUIDKey, extraspec.KeepsNamesCapability,
		"standing_rights", "pledges", "in_place", "tree_past", "recovery", "recovery_check", "offers", "removal_check", "target_check",
	}
}

// encryptionFeature is the capability that share types with tarn:encryption=on require.
const encryptionFeature = extraspec.EncryptionKey

const (
	// serverFeature says whether the kernel's NFS server has been started since boot.
	serverFeature = "nfs_server"
	// openFilesFeature says whether clients' open files survive when a share moves to or from this
	// host. Only the kernel's server has file handles that are valid on other hosts.
	openFilesFeature = "nfs_open_files_move"
)

func exportFeatures(server string) map[string]string {
	switch server {
	case conf.ExportNone:
		return nil
	case conf.ExportKernel:
		serves, moves := export.KernelServes(export.KernelConfig{})
		return map[string]string{serverFeature: strconv.FormatBool(serves), openFilesFeature: strconv.FormatBool(moves)}
	}
	return map[string]string{openFilesFeature: "false"}
}

// networkFeatures returns the capabilities for service addresses and share servers. While the helper
// does not respond, it returns the last known ones.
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

// Run registers the host again whenever its pools, storage, NFS server, interfaces or gossip address may have changed,
// until ctx ends.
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
			sameNetwork := maps.Equal(r.networkFeatures(ctx), r.network) && r.ring.IsAt(r.gossiped)
			sameMirrors := r.mirrors.feature(ctx) == r.mirrored && maps.Equal(r.mirrors.durablePools(ctx, r.durable), r.durable)
			if maps.Equal(now, known) && sameNetwork && sameMirrors {
				continue
			}
			known = now
		case <-r.again:
		}
		if err := r.register(ctx, func() {}); err != nil {
			return err
		}
	}
}

// register sends the registration, and retries with backoff until it is accepted or ctx ends. It calls
// attempt before each try.
func (r *registration) register(ctx context.Context, attempt func()) error {
	select {
	case <-r.again: // this registration serves a pending trigger, too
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
		resp, err := call(ctx, r.control, "Register", hostparts.CallTimeout, r.control.Register, &tarnv1.RegisterRequest{Host: host})
		if !r.control.isRegistered() { // once registered, lease renewals detect a rejection
			r.lease.NoteAnswer(ctx, err)
		}
		if err == nil {
			r.control.noteRegistered(resp.GetHost().GetRevision())
			r.revoke(resp.GetRevocations())
			r.held.registered(resp.GetHost())
			r.ring.Announce(host.GetCapabilities())
			r.cfg.Logger.Info("registered", "host", r.control.host, "session", r.control.session, "cluster", resp.GetClusterId())
			return nil
		}
		if ctx.Err() != nil {
			return ctx.Err()
		}
		r.cfg.Logger.Warn("control plane does not take the registration yet", "attempt", failures+1, "err", err)
		if err := loop.Backoff(ctx, failures); err != nil {
			return err
		}
	}
}
