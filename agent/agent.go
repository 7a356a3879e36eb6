package agent

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"github.com/prometheus/client_golang/prometheus"

	"tarn/controlplane/identity"
	"tarn/metrics"
)

// Agent is one storage host's part in the cluster. Make it with New, Run it once. Each part
// has those that it needs; none has the Agent.
type Agent struct {
	cfg      Config
	registry *prometheus.Registry
	liveness *liveness   // whether the loops of the other parts go round
	clones   *cloneGuard // whether a copy of this machine goes on in its place

	storage *hostStorage // the datasets
	pools   *hostPools   // what is above and beside the replicas
	workers *workers     // one for each replica
	lease   *hostLease   // the right to write, and its end
	exports Exporter     // serves shares to clients
	nfs     *nfsServer   // whether that works

	control  *controlLink      // calls to the control plane
	renewer  *identity.Renewer // of the certificate for them; nil: no need
	follower *follower         // does what the control plane assigns
	reporter *reporter         // tells it what is here
	streams  *streams          // data for other agents, and news from them
	ring     *ringPart         // gossip; nil: none
}

// New checks cfg (after Defaults), opens the storage and prepares everything; it
// starts nothing and calls nobody. The Agent holds the storage's lock from here
// on: end it with Run, or with Close if Run is never called.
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

// build opens what the host has on its disk, and the way to the control plane.
func (a *Agent) build(cfg Config) error {
	a.registry = metrics.NewRegistry(metrics.Build{Version: cfg.Version, Revision: cfg.Revision})
	counters := metrics.NewAgent(a.registry)
	material, err := loadIdentity(cfg)
	if err != nil {
		return err
	}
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
	return a.join(cfg, peers, held, counters)
}

// join makes the parts that work together, each after those that it needs.
func (a *Agent) join(cfg Config, peers *peers, held *heldSettings, counters *metrics.Agent) (err error) {
	news := make(signal, 1)
	a.workers = newWorkers(cfg)
	if a.lease, err = newHostLease(cfg, a.control, a.workers, a.liveness, a.clones, counters, news); err != nil {
		return err
	}
	if a.exports, err = newExporter(cfg, a.lease); err != nil {
		return err
	}
	a.nfs = newNFSServer(cfg, a.workers, news)
	if a.pools, err = newHostPools(cfg, a.storage, a.exports, a.workers, counters, news, held.again); err != nil {
		return err
	}
	a.pools.orphans.Leased = a.lease.covers
	if a.streams, err = newStreams(cfg, peers, a.storage, a.pools, a.workers, a.liveness, counters); err != nil {
		return err
	}
	if a.ring, err = newRing(cfg, peers, a.storage, a.registry, counters, news); err != nil {
		return err
	}
	if a.renewer, err = newRenewer(cfg, peers); err != nil {
		return err
	}
	reports, inquiries := newReports(a.nfs, news), newInquiries((&examiner{cfg, a.storage, a.workers}).answer, news)
	a.reporter = &reporter{
		cfg: cfg, control: a.control, lease: a.lease, pools: a.pools, peers: peers, ring: a.ring, inquiries: inquiries, reports: reports, live: a.liveness,
		clients: &a.nfs.clients,
	}
	a.workers.factory, err = newWorkerFactory(cfg, a.storage, a.exports, a.lease, a.pools, a.streams, a.nfs, reports, counters)
	host := &registration{
		cfg: cfg, control: a.control, storage: a.storage, lease: a.lease, pools: a.pools, peers: peers, ring: a.ring, held: held,
		able: counters.StorageCapability, exports: exportFeatures(cfg.Export.Server), server: a.exports,
	}
	a.follower = &follower{
		control: a.control, host: host, held: held, lease: a.lease, reports: reports, workers: a.workers, purges: a.pools.purges, live: a.liveness, log: cfg.Logger,
	}
	metrics.RegisterLocal(a.registry, a.local)
	return err
}

// HostID is the host's identity, of the certificate.
func (a *Agent) HostID() string { return a.control.host }

// Registry holds the agent's metrics.
func (a *Agent) Registry() *prometheus.Registry { return a.registry }

// Ready returns nil while assignments have been received and can be acted on: every
// pool is there, the NFS server and the control plane answer, and no other life of the host goes on.
func (a *Agent) Ready() error {
	if a.clones.superseded() {
		return fmt.Errorf("%w: %s", ErrAnotherLife, a.clones.remedy())
	}
	if a.workers.Revision() == 0 {
		return errors.New("no assignments received from the control plane yet")
	}
	return errors.Join(a.pools.Err(), a.nfs.trouble(), a.control.silence(a.cfg.ReportInterval+a.cfg.Lease.Duration))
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
