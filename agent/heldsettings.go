package agent

import (
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"sync"

	"github.com/BurntSushi/toml"

	"tarn/internal/durable"
	tarnv1 "tarn/proto/tarn/v1"
)

// forceFile, in the data directory, records the last effective values of the settings in inForce.
const forceFile = "in_force.toml"

// inForce holds the settings that cannot change while the host has replicas.
type inForce struct {
	Replicas         bool        `toml:"replicas"` // the host has replicas
	Name             string      `toml:"name"`
	Backend          string      `toml:"backend"`
	AvailabilityZone string      `toml:"availability_zone"`
	Base             string      `toml:"base"`
	Pools            []boundPool `toml:"pool"`
}

type boundPool struct {
	Name              string `toml:"name"`
	AvailabilityZone  string `toml:"availability_zone"`
	ReplicationDomain string `toml:"replication_domain"`
}

// readInForce reads forceFile. It returns the zero value if the file does not exist.
func readInForce(dataDir string) (f inForce, err error) {
	_, err = toml.DecodeFile(filepath.Join(dataDir, forceFile), &f)
	if errors.Is(err, fs.ErrNotExist) {
		return inForce{}, nil
	}
	if err != nil {
		return inForce{}, fmt.Errorf("read the settings in force: %w", err)
	}
	return f, nil
}

func (f inForce) equal(o inForce) bool {
	return slices.Equal(f.Pools, o.Pools) && f.Replicas == o.Replicas && f.Name == o.Name && f.Backend == o.Backend && f.AvailabilityZone == o.AvailabilityZone && f.Base == o.Base
}

// Waiting returns one sentence for each setting of c that cannot take effect yet because the host has
// replicas. It compares c with forceFile, and expects Defaults to have been applied.
func (c Config) Waiting() []string {
	f, err := readInForce(c.DataDir)
	if errors.Is(err, os.ErrPermission) || err == nil && !f.Replicas {
		return nil // the file is unreadable for this user, or the host has no replicas
	}
	if err != nil {
		return []string{err.Error()}
	}
	var waiting []string
	unless := func(condition, key, was, is string) {
		if was != is {
			waiting = append(waiting, fmt.Sprintf("%s %q is not in force while %s: it goes on with %q; `tarn host show %s` says what has to be done first", key, is, condition, was, f.Name))
		}
	}
	compare := func(key, was, is string) { unless("the host has replicas", key, was, is) }
	compare("name", f.Name, c.Name)
	compare("backend", f.Backend, c.Backend)
	compare("availability_zone", f.AvailabilityZone, c.AvailabilityZone)
	compare("base", f.Base, c.Base)
	for _, was := range f.Pools {
		i := slices.IndexFunc(c.Pools, func(p PoolConfig) bool { return p.Name == was.Name })
		if i < 0 {
			waiting = append(waiting, fmt.Sprintf("pool %q is missing: if it has replicas, they are out of service until its [[pool]] is back", was.Name))
			continue
		}
		unless("the pool has replicas", "pool.availability_zone of "+was.Name, was.AvailabilityZone, c.Pools[i].AvailabilityZone)
		unless("its replicas have others elsewhere", "pool.replication_domain of "+was.Name, was.ReplicationDomain, c.Pools[i].ReplicationDomain)
	}
	return waiting
}

// heldSettings tracks which settings are in force on a host with replicas, and which changes are held
// back until it has none. Safe for concurrent use.
type heldSettings struct {
	dir  string // the data directory
	base string // the base dataset in force
	// waits describes a changed base that is held back because the replicas are below the old one. It
	// is nil if the base has not changed.
	waits *tarnv1.HeldSetting
	again signal // triggers a new registration
	log   *slog.Logger

	mu       sync.Mutex
	inForce  inForce
	replicas int  // number of replicas last assigned
	holds    bool // the control plane holds settings back
}

// openHeld reads the settings last in force. If the host's replicas are below another base than cfg
// names, it sets cfg.Base to their base. With a helper it only logs an error, because the helper reads
// the base from agent.toml itself and refuses other datasets.
func openHeld(cfg *Config, again signal) (*heldSettings, error) {
	f, err := readInForce(cfg.DataDir)
	if err != nil {
		return nil, err
	}
	h := &heldSettings{dir: cfg.DataDir, inForce: f, again: again, log: cfg.Logger}
	switch {
	case !f.Replicas || f.Base == cfg.Base:
	case cfg.Helper.Socket != "":
		h.log.Error("the host's replicas are below another base: set it again, and start helper and agent", "base", cfg.Base, "replicas_below", f.Base)
	default:
		h.waits = &tarnv1.HeldSetting{
			Key: "base", InForce: f.Base, Configured: cfg.Base,
			First: fmt.Sprintf("`tarn host drain %s --wait`, start its agent again, then `tarn host enable %[1]s`", f.Name),
		}
		cfg.Base = f.Base
	}
	h.base = cfg.Base
	return h, nil
}

// registered saves the settings that the control plane has accepted for this host, and logs a warning
// for each one that it holds back.
func (h *heldSettings) registered(host *tarnv1.Host) {
	f := inForce{Name: host.GetName(), Backend: host.GetBackend(), AvailabilityZone: host.GetAvailabilityZone(), Base: h.base}
	for _, p := range host.GetPools() {
		f.Pools = append(f.Pools, boundPool{Name: p.GetName(), AvailabilityZone: p.GetAvailabilityZone(), ReplicationDomain: p.GetReplicationDomain()})
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	f.Replicas = h.inForce.Replicas
	h.save(f)
	h.holds = len(host.GetHeldSettings()) > 0
	for _, s := range host.GetHeldSettings() {
		h.log.Warn("setting is not in force yet: the host goes on as before", "key", s.GetKey(), "in_force", s.GetInForce(), "configured", s.GetConfigured(), "first", s.GetFirst())
	}
}

// assigned records how many replicas the host has. If settings are held back and the number has
// fallen, it triggers a new registration, since the settings may now be acceptable.
func (h *heldSettings) assigned(replicas int) {
	h.mu.Lock()
	defer h.mu.Unlock()
	f := h.inForce
	f.Replicas = replicas > 0
	h.save(f)
	fewer := replicas < h.replicas
	h.replicas = replicas
	if fewer && h.holds {
		h.again.send()
	}
}

// save writes f to forceFile if it has changed. The caller holds h.mu.
func (h *heldSettings) save(f inForce) {
	if f.equal(h.inForce) {
		return
	}
	text, err := toml.Marshal(f)
	if err == nil {
		err = durable.Replace(filepath.Join(h.dir, forceFile), text)
	}
	if err != nil {
		h.log.Error("settings in force were not written down", "err", err)
		return
	}
	h.inForce = f
}
