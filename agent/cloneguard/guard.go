package cloneguard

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
)

// lifeFile, in the data directory, records that a clone of this machine (for example a resumed VM
// snapshot) has superseded it during the current boot. The agent must then not register again: a new
// session would displace the clone as the host.
const lifeFile = "another_life"

// Guard keeps this machine from serving once the control plane has reported that a clone of it is
// acting as the host. Safe for concurrent use.
type Guard struct {
	file, machine string
	log           *slog.Logger

	mu   sync.Mutex
	over bool
	stop func()
}

// Open reads from lifeFile whether this machine was superseded earlier. The machine string
// identifies one boot, so a record from before a reboot is deleted.
func Open(dir, machine string, log *slog.Logger) (*Guard, error) {
	g := &Guard{file: filepath.Join(dir, lifeFile), machine: machine, stop: func() {}, log: log}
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

// Superseded reports whether a clone is acting as the host, so that this machine must not.
func (g *Guard) Superseded() bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.over
}

// UntilSuperseded returns a child of ctx that is canceled when this machine is superseded.
func (g *Guard) UntilSuperseded(ctx context.Context) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancel(ctx)
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.stop = cancel; g.over {
		cancel()
	}
	return ctx, cancel
}

// Supersede records that a clone is acting as the host, and cancels the agent's work. The lease keeper
// calls it after it has dropped all rights to write.
func (g *Guard) Supersede() {
	if err := durable.Replace(g.file, []byte(g.machine+"\n")); err != nil {
		g.log.Error("do not start this agent again before a reboot: it would replace the other machine as this host", "err", fmt.Errorf("write %s: %w", g.file, err))
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	g.over = true
	g.stop()
}

// Remedy returns the instructions for the operator of a superseded machine.
func (g *Guard) Remedy() string {
	return "reboot this machine: it then becomes the host when the other one is off. If the other one is off for good: remove " + g.file +
		" and restart the agent. If this is to be a host of its own, it needs an identity and a data directory of its own: tarn operator token create agent"
}
