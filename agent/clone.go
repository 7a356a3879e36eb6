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

	"tarn/internal/durable"
	tarnv1 "tarn/proto/tarn/v1"
)

// lifeFile below the data directory says that this machine, in this of its lives, is a copy
// that had to stop: a new session of its agent would take the host over from the other.
const lifeFile = "another_life"

// ErrAnotherLife says that another copy of this machine goes on as the host.
var ErrAnotherLife = errors.New("another copy of this machine, memory and all, goes on as this host: nothing is served here")

// cloneGuard keeps this machine from serving while a clone of it goes on as the host, as far as
// it was told. Safe for concurrent use.
type cloneGuard struct {
	file, machine string
	log           *slog.Logger

	mu   sync.Mutex
	over bool
	stop func()
}

// openCloneGuard reads what this machine was told before. Which life of a machine that was is
// part of its name: a reboot ends it.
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

// superseded reports that another life goes on, and this one must not.
func (g *cloneGuard) superseded() bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.over
}

// untilSuperseded returns a context that ends when this life is over.
func (g *cloneGuard) untilSuperseded(ctx context.Context) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancel(ctx)
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.stop = cancel; g.over {
		cancel()
	}
	return ctx, cancel
}

// supersede stops this life for good: the lease says that another copy of this agent goes on.
// All rights are gone already.
func (g *cloneGuard) supersede() {
	if err := durable.Replace(g.file, []byte(g.machine+"\n")); err != nil {
		g.log.Error("do not start this agent again before a reboot: it would take the host over from its other life", "err", fmt.Errorf("write %s: %w", g.file, err))
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	g.over = true
	g.stop()
}

// remedy is the way out, for whoever looks after this machine.
func (g *cloneGuard) remedy() string {
	return "reboot this machine: it then takes the host over when the other one is off. If the other one is off for good: remove " + g.file +
		" and restart the agent. If this is to be a host of its own, it needs an identity and a data directory of its own: tarn operator token create agent"
}

// stayAside is what is left of an agent whose other life goes on, until ctx ends: what was
// served for writing stays out of reach, and the control plane is told now and then.
func (a *Agent) stayAside(ctx context.Context) error {
	a.liveness.expectOnly(loopReports)
	a.cfg.Logger.Error("another life of this host goes on", "err", ErrAnotherLife, "next", a.clones.remedy())
	return runAll(ctx, a.pools.Watch.Run, func(ctx context.Context) error { // pools may come back
		for retired, sequence := false, uint64(1); ; sequence++ {
			a.liveness.beat(loopReports)
			if !retired {
				err := a.retire()
				if retired = err == nil; err != nil {
					a.cfg.Logger.Error("what this life served could not be taken out of reach yet", "err", err)
				}
			}
			a.tellAnotherLife(ctx, sequence)
			if wait(ctx, a.cfg.ReportInterval) != nil {
				return nil
			}
		}
	})
}

// tellAnotherLife reports under a session that nobody has registered, so that not even a
// leader of an older release takes it for the host's.
func (a *Agent) tellAnotherLife(ctx context.Context, sequence uint64) {
	_, err := call(ctx, a.control, "Report", callTimeout, a.control.Report, &tarnv1.ReportRequest{
		HostId: a.control.host, SessionId: "another life, " + a.control.session, Sequence: sequence, AnotherLife: true,
	})
	if err != nil && ctx.Err() == nil {
		a.cfg.Logger.Warn("control plane could not be told of this life", "err", err)
	}
}
