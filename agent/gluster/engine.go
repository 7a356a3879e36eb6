package gluster

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"sync"
	"time"

	"github.com/google/uuid"

	"tarn/agent/endpoint"
	"tarn/agent/mirror"
	"tarn/internal/config"
	tarnv1 "tarn/proto/tarn/v1"
)

// Config configures an Engine.
type Config struct {
	// DataDir is that of the agent or helper. Durable state and logs are in its subdirectory writable.
	DataDir string
	// ExportHost is the name or address in export paths.
	ExportHost string
	// Listen is the address of the replicas' own NFS servers. Each has a port from FirstPort to LastPort.
	Listen              netip.Addr
	FirstPort, LastPort uint16
	// AnyPort admits clients from source ports of 1024 and above.
	AnyPort bool
	// Interfaces may carry service addresses.
	Interfaces []config.Interface
	// Clock returns the current time on the clock that lease ends refer to.
	Clock  func() time.Duration
	Dial   mirror.Dialer
	Logger *slog.Logger
}

// Engine implements mirror.Engine. Calls may precede Run, but no replica is served without it.
type Engine struct {
	config Config
	ports  ports
	added  chan struct{} // tells Run about a new replica

	sweeping sync.Mutex
	swept    bool

	mu       sync.Mutex
	replicas map[string]*replica // by mountpoint
	ended    bool
}

var _ mirror.Engine = (*Engine)(nil)

// runRoot holds the sockets, PID files and network namespaces of all engines of a machine.
const runRoot = "/run/tarn-writable"

func runDir(dataDir string) string {
	return fmt.Sprintf("%s/%.4x", runRoot, sha256.Sum256([]byte(filepath.Clean(dataDir))))
}

func stateDir(dataDir string) string { return filepath.Join(dataDir, "writable") }

// New returns an Engine. It starts nothing.
func New(config Config) (*Engine, error) {
	switch {
	case !isPlainPath(stateDir(config.DataDir)):
		return nil, fmt.Errorf("writable shares need an absolute data_dir without special characters, not %q", config.DataDir)
	case config.ExportHost == "" || !config.Listen.IsValid() || config.Clock == nil || config.Dial == nil:
		return nil, errors.New("writable shares need a host name, an address to listen on, a clock and a dialer")
	case config.FirstPort == 0 || config.LastPort < config.FirstPort:
		return nil, fmt.Errorf("%d-%d is not a range of ports: correct [writable] ports in agent.toml", config.FirstPort, config.LastPort)
	case config.Logger == nil:
		config.Logger = slog.New(slog.DiscardHandler)
	}
	return &Engine{config: config, ports: ports{config: config, held: map[uint16]bool{}}, added: make(chan struct{}, 1), replicas: map[string]*replica{}}, nil
}

// Run ends the processes and addresses that an earlier engine has left, and then serves the replicas
// until ctx ends.
func (e *Engine) Run(ctx context.Context) error {
	if err := e.sweep(ctx); err != nil && ctx.Err() == nil {
		e.config.Logger.Error("writable replicas of an earlier run could not be ended", "err", err)
	}
	var running sync.WaitGroup
	for ctx.Err() == nil {
		e.mu.Lock()
		for _, r := range e.replicas {
			if r.stop == nil {
				life, stop := context.WithCancel(ctx)
				r.stop = stop
				running.Go(func() {
					r.run(life)
					e.forget(r)
				})
			}
		}
		e.mu.Unlock()
		select {
		case <-ctx.Done():
		case <-e.added:
		}
	}
	e.mu.Lock()
	e.ended = true
	e.mu.Unlock()
	running.Wait()
	_ = os.Remove(runDir(e.config.DataDir)) // if it is not empty, the next Run has work there
	return nil
}

// forget removes a replica whose run has returned. The next sweep ends any remains.
func (e *Engine) forget(r *replica) {
	if r.leftover != nil {
		e.sweeping.Lock()
		e.swept = false
		e.sweeping.Unlock()
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	if r.removed {
		_ = os.RemoveAll(r.logs) // only logs would be left
	}
	delete(e.replicas, r.mountpoint)
	close(r.done)
}

// sweep ends the addresses and processes of all replicas that the engine does not know, unless it has
// done that before.
func (e *Engine) sweep(ctx context.Context) (err error) {
	e.sweeping.Lock()
	defer e.sweeping.Unlock()
	if e.swept {
		return nil
	}
	dirs, _ := filepath.Glob(runDir(e.config.DataDir) + "/*") // the pattern is valid
	for _, dir := range dirs {
		e.mu.Lock()
		r := e.withID(filepath.Base(dir))
		running := r != nil && r.stop != nil
		e.mu.Unlock()
		if !running {
			err = errors.Join(err, dismantle(ctx, dir))
		}
	}
	e.swept = err == nil
	return err
}

// withID returns the replica with an id, or nil. The caller holds mu.
func (e *Engine) withID(id string) *replica {
	for _, r := range e.replicas {
		if r.id == id {
			return r
		}
	}
	return nil
}

// dismantle ends the address and the processes that a replica's directory below runRoot records, and
// removes the directory.
func dismantle(ctx context.Context, dir string) error {
	err := errors.Join(endpoint.Disconnect(dir), killRecorded(ctx, dir, "service*"), killRecorded(ctx, dir, "own*"), killRecorded(ctx, dir, "*"))
	if err = errors.Join(err, removeEndpoints(ctx, dir)); err != nil {
		return err
	}
	return os.RemoveAll(dir)
}

// Sever drops the service address of a dataset's replica and kills the NFS server there. It uses only
// files, so the dead-man needs no agent for it. The brick and the replica's own server need no lease.
func Sever(ctx context.Context, dataDir, dataset string) error {
	if !isID(path.Base(dataset)) {
		return nil
	}
	dir := filepath.Join(runDir(dataDir), path.Base(dataset))
	return errors.Join(endpoint.Disconnect(dir), killRecorded(ctx, dir, "service*"))
}

// Check implements mirror.Engine.
func (e *Engine) Check(ctx context.Context) error { return Check(ctx) }

// Apply implements mirror.Engine.
func (e *Engine) Apply(_ context.Context, mountpoint string, a *tarnv1.Assignment) (*tarnv1.ReplicaReport, error) {
	if err := validate(mountpoint, a); err != nil {
		return nil, err
	}
	r, err := e.replicaAt(mountpoint, a)
	if err != nil {
		return nil, err
	}
	r.assign(a)
	return r.report(), nil
}

func (e *Engine) replicaAt(mountpoint string, a *tarnv1.Assignment) (*replica, error) {
	e.mu.Lock()
	defer e.mu.Unlock()
	r := e.replicas[mountpoint]
	switch {
	case e.ended:
		return nil, errors.New("the engine of writable shares has stopped")
	case r == nil && e.withID(a.GetReplicaId()) != nil:
		return nil, fmt.Errorf("replica %s still runs at another mountpoint than %s", a.GetReplicaId(), mountpoint)
	case r == nil:
		r = newReplica(e, mountpoint, a)
		e.replicas[mountpoint] = r
		select {
		case e.added <- struct{}{}:
		default:
		}
	case r.removed || r.id != a.GetReplicaId() || r.share != a.GetShareId():
		return nil, fmt.Errorf("replica %s at %s has not ended yet", r.id, mountpoint)
	}
	return r, nil
}

// Remove implements mirror.Engine.
func (e *Engine) Remove(ctx context.Context, mountpoint string) error {
	e.mu.Lock()
	r := e.replicas[mountpoint]
	started := r != nil && r.stop != nil
	if started {
		r.removed = true
		r.stop()
	} else {
		delete(e.replicas, mountpoint)
	}
	e.mu.Unlock()
	if !started {
		return e.sweep(ctx)
	}
	select {
	case <-r.done:
		return r.leftover
	case <-ctx.Done():
		return fmt.Errorf("end the processes of replica %s: %w", r.id, ctx.Err())
	}
}

// Connect implements mirror.Engine.
func (e *Engine) Connect(ctx context.Context, mountpoint string, purpose mirror.Purpose) (net.Conn, error) {
	e.mu.Lock()
	r := e.replicas[mountpoint]
	e.mu.Unlock()
	if r == nil || !r.holds(func() bool { return r.inUse(r.slot) && r.reached(r.slot) }) {
		return nil, fmt.Errorf("no brick runs at %s", mountpoint)
	}
	return r.dial(ctx, r.id, purpose)
}

// validate checks an assignment, which in the helper comes from the unprivileged agent. Packages export
// and endpoint check the rules and the service address.
func validate(mountpoint string, a *tarnv1.Assignment) error {
	m := a.GetMirror()
	switch {
	case !isPlainPath(mountpoint):
		return fmt.Errorf("mountpoint %q is not a clean absolute path without special characters: set another mountpoint on the pool", mountpoint)
	case !isID(a.GetReplicaId()) || !isID(a.GetShareId()):
		return errors.New("the ids of a replica and its share must be UUIDs")
	case len(m.GetSlots()) != slots || m.GetQuorum() < 1 || m.GetQuorum() > 2:
		return fmt.Errorf("a mirror needs three slots and a quorum of 1 or 2, not %d and %d", len(m.GetSlots()), m.GetQuorum())
	case a.GetExports().GetShareServer() != nil:
		return errors.New("a writable share cannot be in a share network")
	case a.GetRoot().GetMode()&^0o3777 != 0:
		return fmt.Errorf("mode %o is not valid for a share's root directory", a.GetRoot().GetMode())
	}
	for i, s := range m.GetSlots() {
		first, _ := mirror.Slot(m, s.GetReplicaId())
		isEmpty := s.GetState() == empty && s.GetReplicaId() == ""
		if !isEmpty && (s.GetState() < marking || s.GetState() > leaving || !isID(s.GetReplicaId()) || first != i) {
			return fmt.Errorf("slot %d needs a known state and a replica of its own, or neither", i)
		}
	}
	return nil
}

func isID(text string) bool {
	id, _ := uuid.Parse(text)
	return id.String() == text
}

// plainPath matches the paths that have no special meaning between quotes in a volfile.
var plainPath = regexp.MustCompile(`^(/[\w.+@=, -]+)+$`)

func isPlainPath(path string) bool {
	return plainPath.MatchString(path) && filepath.Clean(path) == path
}
