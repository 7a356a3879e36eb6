package agent

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"sync"

	"tarn/agent/hostparts"
	"tarn/internal/durable"
	"tarn/internal/loop"
	tarnv1 "tarn/proto/tarn/v1"
)

// lifeFile, in the data directory, records that a clone of this machine (for example a resumed VM
// snapshot) has superseded it during the current boot. The agent must then not register again: a new
// session would displace the clone as the host.
const lifeFile = "another_life"

// ErrAnotherLife means that a clone of this machine is acting as the host.
var ErrAnotherLife = errors.New("another copy of this machine, memory and all, goes on as this host: nothing is served here")

// cloneGuard keeps this machine from serving once the control plane has reported that a clone of it is
// acting as the host. Safe for concurrent use.
type cloneGuard struct {
	file, machine string
	log           *slog.Logger

	mu   sync.Mutex
	over bool
	stop func()
}

// openCloneGuard reads from lifeFile whether this machine was superseded earlier. The machine string
// identifies one boot, so a record from before a reboot is deleted.
func openCloneGuard(dir, machine string, log *slog.Logger) (*cloneGuard, error) {
	g := &cloneGuard{file: filepath.Join(dir, lifeFile), machine: machine, stop: func() {}, log: log}
	text, err := os.ReadFile(g.file)
	if errors.Is(err, fs.ErrNotExist) {
		return g, nil
	}
	if err != nil {
		return nil, fmt.Errorf("read whether another life of this host goes on: %w", err)
	}
	if marked := strings.TrimSpace(string(text)); marked != "" && machine != "" && marked != machine {
		if err := os.Remove(g.file); err != nil {
			return nil, fmt.Errorf("forget what an earlier life of this machine was told: %w", err)
		}
		return g, nil
	}
	g.over = true
	return g, nil
}

// superseded reports whether a clone is acting as the host, so that this machine must not.
func (g *cloneGuard) superseded() bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.over
}

// untilSuperseded returns a child of ctx that is canceled when this machine is superseded.
func (g *cloneGuard) untilSuperseded(ctx context.Context) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancel(ctx)
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.stop = cancel; g.over {
		cancel()
	}
	return ctx, cancel
}

// supersede records that a clone is acting as the host, and cancels the agent's work. The lease keeper
// calls it after it has dropped all rights to write.
func (g *cloneGuard) supersede() {
	if err := durable.Replace(g.file, []byte(g.machine+"\n")); err != nil {
		g.log.Error("do not start this agent again before a reboot: it would replace the other machine as this host", "err", fmt.Errorf("write %s: %w", g.file, err))
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	g.over = true
	g.stop()
}

// remedy returns the instructions for the operator of a superseded machine.
func (g *cloneGuard) remedy() string {
	return "reboot this machine: it then becomes the host when the other one is off. If the other one is off for good: remove " + g.file +
		" and restart the agent. If this is to be a host of its own, it needs an identity and a data directory of its own: tarn operator token create agent"
}

// runSuperseded is the main loop of a superseded agent. Until ctx ends it keeps formerly writable
// replicas unexported and unmounted, and periodically reports its state to the control plane.
func (a *Agent) runSuperseded(ctx context.Context) error {
	a.liveness.expectOnly(loopReports)
	a.cfg.Logger.Error("another life of this host goes on", "err", ErrAnotherLife, "next", a.clones.remedy())
	return loop.RunAll(ctx, a.pools.watchOnly, func(ctx context.Context) error { // pools may come back
		for retired, sequence := false, uint64(1); ; sequence++ {
			a.liveness.beat(loopReports)
			if !retired {
				err := errors.Join(a.retire(), a.dismissExcept(ctx, func() []*tarnv1.Assignment { return nil }))
				if retired = err == nil; err != nil {
					a.cfg.Logger.Error("what this life served could not be taken out of reach yet", "err", err)
				}
			}
			a.reportSuperseded(ctx, sequence)
			if loop.Sleep(ctx, a.cfg.ReportInterval) != nil {
				return nil
			}
		}
	})
}

// reportSuperseded tells the control plane that this machine is a superseded clone. It uses an
// unregistered session id, so that even a leader of an older release cannot mistake the report for one
// of the real host.
func (a *Agent) reportSuperseded(ctx context.Context, sequence uint64) {
	_, err := call(ctx, a.control, "Report", hostparts.CallTimeout, a.control.Report, &tarnv1.ReportRequest{
		HostId: a.control.host, SessionId: "another life, " + a.control.session, Sequence: sequence, AnotherLife: true,
	})
	if err != nil && ctx.Err() == nil {
		a.cfg.Logger.Warn("control plane could not be told of this life", "err", err)
	}
}
