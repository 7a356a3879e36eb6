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
	tarnv1 "tarn/proto/tarn/v1"
)

// Host exports through the host's own server and through endpoints, as each share wants it.
// Calls for one mountpoint come one at a time; otherwise it is safe for concurrent use.
type Host struct {
	Server    // the host's own
	config    Config
	supported func() (plain, vlan error)

	mu        sync.Mutex
	endpoints map[string]*endpoint // by directory
	ended     bool
}

// NewHost reads which endpoints an earlier process has left. It starts nothing.
func NewHost(own Server, config Config) (*Host, error) {
	h := &Host{Server: own, config: config, supported: sync.OnceValues(netns.Supported), endpoints: map[string]*endpoint{}}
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

// at returns the endpoint of a directory; nil after Run.
func (h *Host) at(dir string) *endpoint {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.ended {
		return nil
	}
	if e := h.endpoints[dir]; e == nil || e.closed.Load() {
		h.endpoints[dir] = &endpoint{config: &h.config, dir: dir, taken: make(chan []string, 1)}
	}
	return h.endpoints[dir]
}

// all returns the service addresses before the share servers.
func (h *Host) all() []*endpoint {
	h.mu.Lock()
	defer h.mu.Unlock()
	maps.DeleteFunc(h.endpoints, func(_ string, e *endpoint) bool { return e.closed.Load() })
	return slices.SortedFunc(maps.Values(h.endpoints), func(a, b *endpoint) int { return cmp.Compare(a.dir, b.dir) })
}

// Apply puts the whole rule set of a mountpoint in force. The service address is the first location.
func (h *Host) Apply(ctx context.Context, mountpoint string, want *tarnv1.Exports, readOnly bool) (all []*tarnv1.ReportedExport, refused []*tarnv1.RuleError, err error) {
	service, server := want.GetService(), want.GetShareServer()
	if err := h.leave(ctx, mountpoint, service, server); err != nil {
		return nil, nil, err
	}
	if server == nil {
		all, refused, err = h.Server.Apply(ctx, mountpoint, named(want, ""), readOnly)
	} else if all, refused, err = h.serve(ctx, servers, server, mountpoint, want, readOnly); err != nil {
		err = fmt.Errorf("share server %s: %w", server.GetAddress(), err)
	}
	if service == nil {
		return all, refused, err
	}
	// Also after a failure: clients must not keep the former rules there.
	first, _, failed := h.serve(ctx, addresses, service, mountpoint, want, readOnly)
	if err != nil || failed != nil {
		return nil, nil, cmp.Or(err, fmt.Errorf("service address %s: %w", path.Dir(service.GetAddress()), failed))
	}
	for _, other := range all {
		other.Preferred = false
	}
	return append(first, all...), refused, nil
}

// named is want for one server, which serves it under a path; "" is the mountpoint.
func named(want *tarnv1.Exports, path string) *tarnv1.Exports {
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
	m := member{Replica: cmp.Or(want.GetService().GetId(), path.Base(at.GetPath())), Path: at.GetPath(), End: time.Duration(want.GetLeaseEnd())}
	server, err := e.join(ctx, attachment, at.GetLockGrace().AsDuration(), mountpoint, m)
	if err != nil {
		return nil, nil, err
	}
	locations, refused, err := server.apply(ctx, mountpoint, named(want, at.GetPath()), readOnly)
	if err != nil {
		return nil, nil, err
	}
	return locations, refused, e.take(ctx, want.GetFormerClients())
}

// Remove takes the service address of a mountpoint away, and then its exports.
func (h *Host) Remove(ctx context.Context, mountpoint string) error {
	err := h.leave(ctx, mountpoint)
	return cmp.Or(h.Server.Remove(ctx, mountpoint), err)
}

// List returns the exports of the host's own server, and then the members of the endpoints.
func (h *Host) List(ctx context.Context) ([]export.Export, error) {
	all, err := h.Server.List(ctx)
	for _, e := range h.all() {
		for mountpoint, m := range e.state().Members {
			all = append(all, export.Export{Mountpoint: mountpoint, Replica: m.Replica})
		}
	}
	return all, err
}

// leave takes a mountpoint from all endpoints but some.
func (h *Host) leave(ctx context.Context, mountpoint string, but ...*tarnv1.Endpoint) (err error) {
	for _, e := range h.all() {
		now := e.state()
		m, in := now.Members[mountpoint]
		stays := func(at *tarnv1.Endpoint) bool {
			return at.GetId() == filepath.Base(e.dir) && at.GetPath() == m.Path && path.Dir(at.GetAddress()) == now.Address.Addr().String()
		}
		if in && !slices.ContainsFunc(but, stays) {
			err = cmp.Or(err, e.leave(ctx, mountpoint))
		}
	}
	return err
}

// Status is that of a replica at one endpoint.
type Status struct {
	Replica string
	// Broken says that Apply has something to repair or to report.
	Broken bool `json:",omitempty"`
	// Clients were connected to its service address at the last check: IP:port of each.
	Clients []string `json:",omitempty"`
}

// maxClients bounds those of an answer. Further ones find the next owner by themselves, later.
const maxClients = 10_000

// Renew extends each address to the end of its replicas' leases. ends is by replica id, and 0 is no
// end. It returns a Status for each replica whose endpoint is broken or has clients.
func (h *Host) Renew(_ context.Context, ends map[string]time.Duration) (all []Status, _ error) {
	endpoints, room := h.all(), maxClients
	for i, broken := range renewAll(endpoints, ends) {
		e := endpoints[i]
		clients, _ := e.clients.Load().([]string)
		clients = clients[:min(len(clients), room)]
		if room -= len(clients); broken || len(clients) > 0 {
			for _, m := range e.state().Members {
				all = append(all, Status{m.Replica, broken, clients})
			}
		}
	}
	return all, nil
}

// renewAll reports which endpoints are broken. It works on many at once, because each waits for a
// lock of the kernel, which new links hold for long.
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
