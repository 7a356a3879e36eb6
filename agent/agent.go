package agent

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"github.com/prometheus/client_golang/prometheus"

	"tarn/agent/conf"
	"tarn/agent/hostparts"
	"tarn/agent/offsite"
	"tarn/controlplane/identity"
	"tarn/metrics"
)

// Config is the configuration of an Agent.
type Config = conf.Config

// Agent runs one storage host as a member of the cluster. Create it with New and call Run once. Each
// component refers to the other components that it needs; none refers back to the Agent.
type Agent struct {
	turns    *offsite.Turns
	cfg      Config
	registry *prometheus.Registry
	liveness *liveness   // tracks whether the main loops make progress
	clones   *cloneGuard // stops service when a clone of this machine acts as the host

	storage *hostStorage       // the storage engine
	pools   *hostPools         // pool health, free space, orphans and purges
	workers *workers           // one for each replica
	trees   *trees             // surveys of the share groups that the host owns
	lease   *hostLease         // the rights to write, and the dead-man that enforces their end
	exports hostparts.Exporter // serves shares to clients
	nfs     *nfsServer         // probes whether the NFS server responds
	mirrors *mirrors           // the engine and the relay of writable shares

	control  *controlLink      // calls to the control plane
	renewer  *identity.Renewer // renews the host's certificate; nil with an in-process control plane
	follower *follower         // polls and applies the assignments
	reporter *reporter         // reports the host's state to the control plane
	streams  *streams          // serves streams to other agents, and listens for their new snapshots
	ring     *ringPart         // gossip membership; nil if gossip is off
	offsite  *offsiteHost      // delays orders that destroy data; nil unless the host is off-site
}

// New applies the defaults to cfg, validates it, opens the storage and builds all components. It
// starts no goroutine and makes no network call. The Agent then holds the storage's lock, which Run
// releases; call Close instead if Run is never called.
func New(cfg Config) (*Agent, error) {
	cfg = cfg.Defaults()
	if problems := cfg.Validate(); len(problems) > 0 {
		return nil, fmt.Errorf("configuration: %w", errors.Join(problems...))
	}
	if cfg.Logger == nil {
		cfg.Logger = cfg.Log.New(os.Stderr)
	}
	cfg.Logger = cfg.Logger.With("agent", cfg.Name)
	if err := os.MkdirAll(cfg.DataDir, 0o700); err != nil {
		return nil, fmt.Errorf("create data directory: %w", err)
	}
	a := &Agent{}
	if err := a.build(cfg); err != nil {
		return nil, errors.Join(err, a.Close())
	}
	return a, nil
}

// build loads the host's identity and saved state from disk, opens the storage, and creates the
// clients for the control plane and for other agents.
func (a *Agent) build(cfg Config) error {
	a.registry = metrics.NewRegistry(metrics.Build{Version: cfg.Version, Revision: cfg.Revision})
	counters := metrics.NewAgent(a.registry)
	material, err := loadIdentity(cfg)
	if err != nil {
		return err
	}
	metrics.RegisterName(a.registry, cfg.Name)
	metrics.RegisterCertificate(a.registry, material.Dates)
	for _, text := range identity.Loose(filepath.Join(cfg.PKIDir, identity.NodeKeyFile), cfg.Gossip.KeyFile) {
		cfg.Logger.Warn("a secret can be read by others", "err", text)
	}
	if a.clones, err = openCloneGuard(cfg.DataDir, cfg.Machine, cfg.Logger); err != nil {
		return err
	}
	held, err := openHeld(&cfg, make(signal, 1))
	if err != nil {
		return err
	}
	revoked, err := identity.OpenRevocations(filepath.Join(cfg.DataDir, revokedFile))
	if err != nil {
		return err
	}
	if a.storage, err = openStorage(cfg, counters); err != nil {
		return err
	}
	if a.control, err = newControlLink(cfg, material, revoked, counters.ControlRequests); err != nil {
		return err
	}
	peers, err := newPeers(cfg, material, revoked, a.control)
	if err != nil {
		return err
	}
	a.cfg, a.liveness = cfg, newLiveness(cfg)
	return a.assemble(cfg, peers, held, counters)
}

// assemble creates the remaining components in dependency order.
func (a *Agent) assemble(cfg Config, peers *peers, held *heldSettings, counters *metrics.Agent) (err error) {
	news := make(signal, 1)
	a.workers = newWorkers(cfg)
	if a.offsite, err = newOffsiteHost(cfg, peers, a.workers); err != nil {
		return err
	}
	if a.lease, err = newHostLease(cfg, a.control, a.workers, a.liveness, a.clones, counters, news); err != nil {
		return err
	}
	if a.exports, err = newExporter(cfg, a.lease); err != nil {
		return err
	}
	if a.mirrors, err = newMirrors(cfg, a.storage, peers); err != nil {
		return err
	}
	a.nfs = newNFSServer(cfg, a.workers, news)
	if a.pools, err = newHostPools(cfg, a.storage, a.exports, a.workers, counters, news, held.again); err != nil {
		return err
	}
	a.pools.orphans.Leased, a.pools.orphans.Exports = a.lease.covers, a.mirrors.stopping(a.exports)
	if a.streams, err = newStreams(cfg, peers, a.storage, a.pools, a.lease, a.liveness, counters); err != nil {
		return err
	}
	if a.ring, err = newRing(cfg, peers, a.storage, a.registry, counters, news); err != nil {
		return err
	}
	if a.renewer, err = newRenewer(cfg, peers, a.lease); err != nil {
		return err
	}
	places, err := openPlaces(cfg, a.storage.Storage, a.workers)
	if err != nil {
		return err
	}
	a.trees, a.pools.orphans.Places = &trees{cfg: cfg, storage: a.storage.Storage, workers: a.workers, places: places, pools: a.pools.inventories}, places
	reports, inquiries := newReports(a.nfs, news), newInquiries((&examiner{cfg, a.storage, a.workers, places, a.trees}).answer, news)
	a.lease.saved.confirmed, a.lease.poolLost = reports.resend, a.pools.lost
	saved, former := openSavedAssignments(a.workers)
	a.lease.pledger.loadPledged(cfg.DataDir, former)
	a.reporter = &reporter{
		cfg: cfg, control: a.control, lease: a.lease, pools: a.pools, peers: peers, ring: a.ring, inquiries: inquiries, reports: reports, live: a.liveness,
		clients: &a.nfs.clients, offsite: a.offsite, saved: saved, nfsPorts: &nfsPorts{dial: cfg.Dial, assignments: a.workers.assignments},
	}
	factory, err := newWorkerFactory(cfg, a.storage, places, a.exports, a.mirrors, a.lease, a.pools, a.streams, a.nfs, reports, counters)
	a.workers.factory, factory.offsite, a.turns = factory, a.offsite, &factory.turns
	host := &registration{
		cfg: cfg, control: a.control, storage: a.storage, lease: a.lease, pools: a.pools, peers: peers, ring: a.ring, held: held,
		able: counters.StorageCapability, exports: exportFeatures(cfg.Export.Server), server: a.exports, mirrors: a.mirrors,
	}
	a.follower = &follower{
		control: a.control, host: host, held: held, lease: a.lease, reports: reports, workers: a.workers, purges: a.pools.purges, live: a.liveness, log: cfg.Logger,
		offsite: a.offsite, saved: saved,
	}
	metrics.RegisterLocal(a.registry, a.local)
	return err
}

// HostID returns the host's id, as stated in its certificate.
func (a *Agent) HostID() string { return a.control.host }

// Registry returns the registry of the agent's metrics.
func (a *Agent) Registry() *prometheus.Registry { return a.registry }

// Ready returns nil if the agent has received assignments and can act on them: all pools are usable,
// the NFS server and the control plane respond, and no clone has superseded this machine.
func (a *Agent) Ready() error {
	if a.clones.superseded() {
		return fmt.Errorf("%w: %s", ErrAnotherLife, a.clones.remedy())
	}
	if a.workers.Revision() == 0 {
		return errors.New("no assignments received from the control plane yet")
	}
	contact := a.control.checkContact(a.cfg.ReportInterval + a.cfg.Lease.Duration)
	if a.offsite != nil { // its pools may be away
		return contact
	}
	return errors.Join(a.pools.Err(a.workers.poolsOfLocalCopies()...), a.nfs.failure(), contact)
}

// Close releases the storage of an Agent that will not Run.
func (a *Agent) Close() error {
	if a.control != nil {
		a.control.client.Close()
	}
	if a.storage == nil {
		return nil
	}
	return a.storage.Close()
}
