package endpoint

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"path"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"
	"google.golang.org/protobuf/proto"

	"tarn/agent/export"
	"tarn/agent/netns"
	"tarn/internal/mounts"
	tarnv1 "tarn/proto/tarn/v1"
)

// Host exports each share through the host's main NFS server or through endpoints, as the share
// requires. It is safe for concurrent use, except that calls for one mountpoint must not overlap.
type Host struct {
	Server    // the host's main server
	config    Config
	awaited   *awaited
	supported func() (plain, vlan error)

	mu        sync.Mutex
	endpoints map[string]*endpoint // by directory
	ended     bool
}

// NewHost returns a Host with the endpoints that an earlier process has left. It starts nothing.
func NewHost(own Server, config Config) (*Host, error) {
	records, err := openAwaited(config.Records)
	if err != nil {
		return nil, err
	}
	h := &Host{Server: own, config: config, awaited: records, supported: sync.OnceValues(netns.Supported), endpoints: map[string]*endpoint{}}
	files, _ := filepath.Glob(filepath.Join(config.Dir, "*", "*", stateFile)) // the pattern is valid
	for _, file := range files {
		if err := h.at(filepath.Dir(file)).load(); err != nil {
			return nil, err
		}
	}
	return h, nil
}

// Run keeps all servers alive until ctx ends. The endpoints stay for the next process.
func (h *Host) Run(ctx context.Context) error {
	for _, e := range h.all() {
		if err := e.resume(ctx); err != nil {
			h.config.Logger.Error("an endpoint of an earlier run is not served", "dir", e.dir, "err", err)
		}
	}
	err := h.Server.Run(ctx)
	h.mu.Lock()
	h.ended = true
	h.mu.Unlock()
	var closing sync.WaitGroup
	for _, e := range h.all() {
		closing.Go(e.close)
	}
	closing.Wait()
	return err
}

// at returns the endpoint for a directory, creating its record if needed. It returns nil after Run has
// ended.
func (h *Host) at(dir string) *endpoint {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.ended {
		return nil
	}
	if e := h.endpoints[dir]; e == nil || e.closed.Load() {
		h.endpoints[dir] = &endpoint{config: &h.config, awaited: h.awaited, dir: dir, taken: make(chan []string, 1)}
	}
	return h.endpoints[dir]
}

// all returns the open endpoints, service addresses before share servers.
func (h *Host) all() []*endpoint {
	h.mu.Lock()
	defer h.mu.Unlock()
	maps.DeleteFunc(h.endpoints, func(_ string, e *endpoint) bool { return e.closed.Load() })
	return slices.SortedFunc(maps.Values(h.endpoints), func(a, b *endpoint) int { return cmp.Compare(a.dir, b.dir) })
}

// Apply exports a mountpoint with exactly the rules in want. A service address for NFS is the first
// of the returned locations.
func (h *Host) Apply(ctx context.Context, mountpoint string, want *tarnv1.Exports, readOnly bool) (all []*tarnv1.ReportedExport, refused []*tarnv1.RuleError, err error) {
	if want.GetCover() {
		return nil, nil, h.cover(ctx, mountpoint)
	}
	service, server := want.GetService(), want.GetShareServer()
	outdated := func(id string, e export.Export) bool {
		servesNFS := (id == service.GetId() || id == server.GetId()) && !service.GetInHost()
		return e.Mountpoint == mountpoint && (e.FSID != want.GetFsid() || !servesNFS)
	}
	err = h.leave(ctx, mountpoint, service, server)
	if h.awaited.drop(outdated); err != nil {
		return nil, nil, err
	}
	if service != nil && want.GetServiceOnly() {
		return h.serve(ctx, addresses, service, mountpoint, want, readOnly)
	}
	if server == nil {
		all, refused, err = h.Server.Apply(ctx, mountpoint, withPath(want, ""), readOnly)
	} else if all, refused, err = h.serve(ctx, servers, server, mountpoint, want, readOnly); err != nil {
		err = fmt.Errorf("share server %s: %w", server.GetAddress(), err)
	}
	if service == nil {
		return all, refused, err
	}
	// Apply to the service address even after a failure, so that the old rules do not stay in force
	// there.
	first, _, failed := h.serve(ctx, addresses, service, mountpoint, want, readOnly)
	if err != nil || failed != nil {
		return nil, nil, cmp.Or(err, fmt.Errorf("service address %s: %w", path.Dir(service.GetAddress()), failed))
	}
	if service.GetInHost() {
		return all, refused, nil
	}
	for _, other := range all {
		other.Preferred = false
	}
	return append(first, all...), refused, nil
}

// withPath returns a copy of want with the given export path; "" stands for the mountpoint.
func withPath(want *tarnv1.Exports, path string) *tarnv1.Exports {
	out := proto.CloneOf(want)
	out.Path = path
	return out
}

func (h *Host) serve(ctx context.Context, kind string, at *tarnv1.Endpoint, mountpoint string, want *tarnv1.Exports, readOnly bool) ([]*tarnv1.ReportedExport, []*tarnv1.RuleError, error) {
	attachment, err := h.config.attachment(kind, at, want)
	if err != nil {
		return nil, nil, err
	}
	e := h.at(filepath.Dir(string(attachment.Namespace)))
	if e == nil {
		return nil, nil, errClosed
	}
	table, _ := mounts.Current() // the server reports a share that is not mounted
	mount, _ := table.At(mountpoint)
	if !attachment.InHost {
		h.awaited.add(at.GetId(), export.Export{Mountpoint: mountpoint, FSID: want.GetFsid(), Source: mount.Source})
	}
	m := member{Replica: cmp.Or(want.GetService().GetId(), path.Base(at.GetPath())), Path: at.GetPath(), End: time.Duration(want.GetLeaseEnd()), Inner: want.GetMember()}
	server, err := e.join(ctx, attachment, at.GetLockGrace().AsDuration(), mountpoint, m)
	if err != nil {
		return nil, nil, err
	}
	locations, refused, err := server.apply(ctx, mountpoint, withPath(want, at.GetPath()), readOnly)
	if err != nil || m.Inner {
		return locations, refused, err
	}
	return locations, refused, e.take(ctx, want.GetFormerClients())
}

// Remove removes a mountpoint's service address, and then its exports.
func (h *Host) Remove(ctx context.Context, mountpoint string) error {
	defer h.forget(mountpoint)
	err := h.leave(ctx, mountpoint)
	return cmp.Or(h.Server.Remove(ctx, mountpoint), err)
}

// forget ends the wait of a mountpoint's clients at the endpoints.
func (h *Host) forget(mountpoint string) {
	h.awaited.drop(func(_ string, e export.Export) bool { return e.Mountpoint == mountpoint })
}

// cover is like Remove, for a dataset that stays mounted.
func (h *Host) cover(ctx context.Context, mountpoint string) error {
	own, ok := h.Server.(coverer)
	if !ok {
		return h.Remove(ctx, mountpoint)
	}
	defer h.forget(mountpoint)
	err := h.leave(ctx, mountpoint)
	for _, e := range h.all() {
		err = cmp.Or(err, e.cover(ctx, mountpoint))
	}
	return cmp.Or(own.Cover(ctx, mountpoint), err)
}

// Suspend is like Remove, for a share that this host is expected to serve again. The clients of the kernel's NFS
// server wait for it, also across a boot, until the next Apply, Remove or Dismiss.
func (h *Host) Suspend(ctx context.Context, mountpoint string) error {
	err := h.leave(ctx, mountpoint)
	if own, ok := h.Server.(suspender); ok {
		return cmp.Or(own.Suspend(ctx, mountpoint), err)
	}
	return cmp.Or(h.Server.Remove(ctx, mountpoint), err)
}

// Dismiss removes the exports with an fsid that are not in force, so that their waiting clients get an error.
func (h *Host) Dismiss(ctx context.Context, fsid string) error {
	members := h.members()
	h.awaited.drop(func(_ string, e export.Export) bool { return e.FSID == fsid && members[e.Mountpoint] == "" })
	if own, ok := h.Server.(suspender); ok {
		return own.Dismiss(ctx, fsid)
	}
	return nil
}

// members returns the replica of each mountpoint that an endpoint serves.
func (h *Host) members() map[string]string {
	all := map[string]string{}
	for _, e := range h.all() {
		for mountpoint, m := range e.state().Members {
			all[mountpoint] = m.Replica
		}
	}
	return all
}

// List returns the exports of the host's own server, then the members of the endpoints, and then the exports for
// which clients of endpoints wait.
func (h *Host) List(ctx context.Context) ([]export.Export, error) {
	all, err := h.Server.List(ctx)
	members := h.members()
	for mountpoint, replica := range members {
		all = append(all, export.Export{Mountpoint: mountpoint, Replica: replica})
	}
	for _, e := range h.awaited.list() {
		if e.Waits = members[e.Mountpoint] == ""; e.Waits {
			all = append(all, e)
		}
	}
	return all, err
}

// leave removes a mountpoint from all endpoints except those in but.
func (h *Host) leave(ctx context.Context, mountpoint string, but ...*tarnv1.Endpoint) (err error) {
	for _, e := range h.all() {
		now := e.state()
		m, in := now.Members[mountpoint]
		stays := func(at *tarnv1.Endpoint) bool {
			sameAddress := at.GetInHost() == now.InHost && path.Dir(at.GetAddress()) == now.Address.Addr().String()
			return at.GetId() == filepath.Base(e.dir) && at.GetPath() == m.Path && sameAddress
		}
		if in && !slices.ContainsFunc(but, stays) {
			err = cmp.Or(err, e.leave(ctx, mountpoint))
		}
	}
	return err
}

// Status is the state of a replica at one endpoint.
type Status struct {
	Replica string
	// Broken means that Apply should be called again, to repair the endpoint or to return its error.
	Broken bool `json:",omitempty"`
	// Clients lists IP:port of the clients connected to the service address at the last check.
	Clients []string `json:",omitempty"`
}

// maxClients limits the clients that Renew returns. Any others reconnect to the next owner on their
// own, only later.
const maxClients = 10_000

// Renew extends each address to the end of its replicas' leases. ends maps replica ids to lease ends,
// where 0 means never. It returns a Status for each replica whose endpoint is broken or has clients.
func (h *Host) Renew(_ context.Context, ends map[string]time.Duration) (all []Status, _ error) {
	endpoints, room := h.all(), maxClients
	for i, broken := range renewAll(endpoints, ends) {
		e := endpoints[i]
		clients, _ := e.clients.Load().([]string)
		clients = clients[:min(len(clients), room)]
		if room -= len(clients); broken || len(clients) > 0 {
			for _, m := range e.state().Members {
				if !m.Inner {
					all = append(all, Status{m.Replica, broken, clients})
				}
			}
		}
	}
	return all, nil
}

// renewAll renews all endpoints and reports which are broken. It works on many at once, because each
// renewal waits for a kernel lock that the creation of links holds for a long time.
func renewAll(all []*endpoint, ends map[string]time.Duration) []bool {
	broken := make([]bool, len(all))
	var group errgroup.Group
	group.SetLimit(128)
	for i, e := range all {
		group.Go(func() error {
			broken[i] = !e.renew(ends)
			return nil
		})
	}
	_ = group.Wait() // none fails
	return broken
}
