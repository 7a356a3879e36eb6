package chaos

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/BurntSushi/toml"

	"tarn/cmd/tarn/dev"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/test/chaos/fabric"
)

// engineRoot has the sockets and namespaces of the engine of writable shares.
const engineRoot = "/run/tarn-writable"

// mirrored is an arena of four hosts with one writable share, and clients at all its export locations.
type mirrored struct {
	*arena
	share   string
	address netip.Addr
	// verified has the writes that verify has last found in all bricks.
	verified ledger

	mu      sync.Mutex
	clients map[string]*mountClient // only the test's goroutine changes the map
	started int                     // clients so far
	ledger  ledger
	cutOff  map[string]time.Time // since when a host reaches no other replica
	resting bool                 // writers begin no write
	writing int

	reads, writes int
}

// newMirrored makes the share with one replica. It removes the tables drop from all configuration files.
func newMirrored(t *testing.T, drop ...string) *mirrored {
	t.Helper()
	if suite.storage != "dir" {
		t.Skip("the bricks are compared as directories of storage dir")
	}
	m := &mirrored{clients: map[string]*mountClient{}, cutOff: map[string]time.Time{}, ledger: ledger{blocks: map[block]int{}}}
	newArenaOn(t, dev.Options{Servers: 1, Agents: 4, Zones: 4, Writable: true}, dataDisk, func(a *arena) {
		m.arena = a
		for _, n := range a.Nodes() {
			path, cfg := filepath.Join(a.Dir(), "config", n.Name+".toml"), map[string]any{}
			_, err := toml.DecodeFile(path, &cfg)
			m.must(err)
			maps.DeleteFunc(cfg, func(table string, _ any) bool { return slices.Contains(drop, table) })
			text, err := toml.Marshal(cfg)
			m.must(errors.Join(err, os.WriteFile(path, text, 0o600)))
		}
	})
	var probing sync.WaitGroup
	t.Cleanup(func() {
		for _, c := range m.clients {
			c.stop()
		}
		probing.Wait()
		m.keepEngineLogs()
	})
	m.createShare()
	probing.Go(func() {
		for wait(t.Context(), 50*time.Millisecond) {
			probe(m.address.String())
		}
	})
	m.awaitActive(1)
	return m
}

func (m *mirrored) must(err error) {
	m.t.Helper()
	if err != nil {
		m.t.Fatal(err)
	}
}

func (m *mirrored) await(goal string, cond func(context.Context) error) {
	m.t.Helper()
	if err := eventually(m.t.Context(), 2*patience, cond); err != nil {
		m.tell("at the end")
		m.t.Fatalf("%s: %v", goal, err)
	}
}

// keepEngineLogs copies the logs of bricks, healers and NFS servers to where keepLogs puts the others.
func (m *mirrored) keepEngineLogs() {
	if to := os.Getenv("CHAOS_LOGS"); to != "" && m.t.Failed() {
		for _, host := range m.names(dev.Agent) {
			_ = os.CopyFS(filepath.Join(to, host), os.DirFS(filepath.Join(m.dataDir(host), "writable"))) // a host may have none
		}
	}
}

func (m *mirrored) createShare() {
	m.t.Helper()
	m.await("create the address pool", func(ctx context.Context) error { // the log has to reach its version
		_, err := m.api.Addresses.CreateAddressPool(ctx, &tarnv1.AddressPool{Name: "front", Prefix: fabric.Services.String(), Mode: tarnv1.AddressMode_ADDRESS_MODE_L3})
		return err
	})
	_, err := m.api.ShareTypes.CreateShareType(m.t.Context(), &tarnv1.CreateShareTypeRequest{Name: "mirrored", ExtraSpecs: map[string]string{
		"driver_handles_share_servers": "false", "replication_type": "writable", "tarn:squash": "none", "tarn:address_pool": "front",
	}})
	m.must(err)
	share, err := m.api.Shares.CreateShare(m.t.Context(), &tarnv1.CreateShareRequest{Name: "web", ShareType: "mirrored", SizeGib: 1, AvailabilityZone: "az1"})
	m.must(err)
	m.share = share.GetId()
	m.address, err = netip.ParseAddr(share.GetServiceAddress().GetAddress())
	m.must(err)
	_, err = m.api.AccessRules.AllowAccess(m.t.Context(), &tarnv1.AllowAccessRequest{ShareId: m.share, AccessTo: network + ".1"})
	m.must(err)
}

// replicas returns the share's replicas, sorted by host.
func (m *mirrored) replicas() (all []*tarnv1.Replica) {
	m.t.Helper()
	m.await("list the replicas", func(ctx context.Context) error {
		list, err := m.api.Replicas.ListReplicas(ctx, &tarnv1.ListReplicasRequest{ShareId: m.share})
		all = slices.SortedFunc(slices.Values(list.GetReplicas()), byHost)
		return err
	})
	return all
}

// hosts returns those of the replicas, beginning with the last one that answered for the service address.
func (m *mirrored) hosts() (all []string) {
	for _, r := range m.replicas() {
		all = append(all, hostOf(r))
	}
	first := max(0, slices.Index(all, m.net.Holder(m.address)))
	return slices.Concat(all[first:], all[:first])
}

// answers reports whether a host has the service address.
func (m *mirrored) answers(ctx context.Context, within time.Duration) bool {
	_, err := (&net.Dialer{Timeout: within}).DialContext(ctx, "tcp", netip.AddrPortFrom(m.address, fabric.ProbePort).String())
	return errors.Is(err, syscall.ECONNREFUSED)
}

// awaitActive waits until the share has n replicas that are active, and each location takes writes.
func (m *mirrored) awaitActive(n int) {
	m.t.Helper()
	var locations map[string]*tarnv1.ExportLocation
	m.await(fmt.Sprint(n, " replicas become active"), func(context.Context) error {
		all := m.replicas()
		locations = map[string]*tarnv1.ExportLocation{}
		for _, r := range all {
			if r.GetReplicaState() != tarnv1.ReplicaState_REPLICA_STATE_ACTIVE || r.GetStatus() != tarnv1.Status_STATUS_AVAILABLE || r.GetError() != nil || r.GetAppliedAccessRevision() == 0 {
				return fmt.Errorf("one is not: %v", r)
			}
			for _, l := range r.GetExportLocations() {
				if strings.HasPrefix(l.GetPath(), m.address.String()+":") {
					locations[atAddress] = l
				} else {
					locations[hostOf(r)] = l
				}
			}
		}
		if len(all) != n || len(locations) != n+1 {
			return fmt.Errorf("there are %d, with the locations %v", len(all), locations)
		}
		return nil
	})
	m.follow(locations)
	m.awaitWrites()
}

var portOption = regexp.MustCompile(`\bport=(\d+)`)

// follow starts a client at each new location, and stops those whose location is gone.
func (m *mirrored) follow(locations map[string]*tarnv1.ExportLocation) {
	for name, c := range m.clients {
		if locations[name] == nil {
			c.stop()
			delete(m.clients, name)
		}
	}
	for _, name := range slices.Sorted(maps.Keys(locations)) {
		if m.clients[name] != nil {
			continue
		}
		host, path, _ := strings.Cut(locations[name].GetPath(), ":")
		port := cmp.Or(strings.TrimPrefix(portOption.FindString(locations[name].GetMountOptions()), "port="), "2049")
		m.clients[name] = &mountClient{name: name, number: m.started, address: net.JoinHostPort(host, port), path: path, errs: map[string]int{}}
		m.started++
		m.start(m.clients[name])
	}
}

// verify waits until the share is whole with n replicas. Then every acknowledged write has to be in every
// brick, and after that, since a read might heal, readable at every location.
func (m *mirrored) verify(n int) {
	m.t.Helper()
	m.awaitActive(n)
	m.await("the writers rest", func(context.Context) error {
		m.mu.Lock()
		defer m.mu.Unlock()
		if m.resting = true; m.writing > 0 {
			return fmt.Errorf("%d writes have no answer", m.writing)
		}
		return nil
	})
	all := m.acknowledged()
	m.await("every brick has every acknowledged write", func(context.Context) error { return m.compareBricks(all) })
	for _, c := range m.clients {
		ctx, cancel := context.WithTimeout(m.t.Context(), 2*patience)
		mount := c.mount()
		if err := (ledger{files: all.files[c.checked:], blocks: all.blocks}).checkAll(func(name string) ([]byte, error) {
			defer mount.Forget(ctx, name)
			return mount.Read(ctx, name)
		}); err != nil {
			m.t.Errorf("through %s: %v", c.name, err)
		}
		c.checked = len(all.files)
		mount.Close()
		cancel()
	}
	m.verified = all
	answered, twice := m.net.Probes()
	if len(twice) > 0 || answered == 0 {
		m.t.Errorf("the service address has answered %d probes: %v", answered, errors.Join(twice[:min(len(twice), 3)]...))
	}
	if m.t.Failed() {
		m.t.FailNow()
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	m.resting = false
}

// compareBricks returns an error unless all bricks have the same files, with all writes of a ledger.
func (m *mirrored) compareBricks(all ledger) error {
	var first map[string]string
	for _, r := range m.replicas() {
		mountpoint, err := m.seenAt(r)
		if err != nil {
			return err
		}
		files, err := brickFiles(mountpoint)
		if err == nil {
			err = all.checkBrick(files)
		}
		for _, name := range all.refused {
			delete(files, name)
		}
		if first == nil {
			first = files
		}
		for _, name := range slices.Concat(slices.Collect(maps.Keys(files)), slices.Collect(maps.Keys(first))) {
			a, inFirst := first[name]
			if b, here := files[name]; err == nil && (a != b || inFirst != here) {
				err = fmt.Errorf("%s (%d bytes, present: %t) differs from the first brick's (%d bytes, present: %t)", name, len(b), here, len(a), inFirst)
			}
		}
		if err != nil {
			return fmt.Errorf("brick of %s: %w", hostOf(r), err)
		}
	}
	return nil
}

// brickFiles returns the contents of a replica's files, without the engine's own.
func brickFiles(mountpoint string) (map[string]string, error) {
	files := map[string]string{}
	entries, err := os.ReadDir(filepath.Join(mountpoint, "brick"))
	for _, e := range entries {
		if !strings.HasPrefix(e.Name(), ".glusterfs") {
			content, failed := os.ReadFile(filepath.Join(mountpoint, "brick", e.Name()))
			files[e.Name()], err = string(content), errors.Join(err, failed)
		}
	}
	return files, err
}

func (l ledger) checkBrick(files map[string]string) error {
	return l.checkAll(func(name string) ([]byte, error) {
		if content, ok := files[name]; ok {
			return []byte(content), nil
		}
		return nil, fs.ErrNotExist
	})
}
