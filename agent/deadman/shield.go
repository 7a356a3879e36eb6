package deadman

import (
	"context"
	"fmt"
	"log/slog"
	"os"
	"os/signal"
	"sync/atomic"
	"syscall"
	"time"

	"tarn/agent/deadman/wire"
	"tarn/zfs"
)

// runProcess is the main function of the dead-man process. It reads orders from standard input,
// answers on standard output, and uses dir for the handover. It ignores the usual termination signals,
// and returns when its input has ended and all armed targets are fenced.
func runProcess(dir string, fence func(lapse context.Context, t wire.Target, grace time.Duration) error, logger *slog.Logger) error {
	// SIGPIPE is ignored too, because the agent's death closes the pipes that this process writes to.
	signal.Ignore(syscall.SIGINT, syscall.SIGTERM, syscall.SIGHUP, syscall.SIGPIPE)
	if err := shield(); err != nil {
		logger.Debug("dead-man runs without special protection", "err", err)
	}
	defer awaitFenced()
	out := newReplies(os.Stdout)
	defer out.close()
	var grace atomic.Int64
	return Loop(context.Background(), LoopConfig{
		In: os.Stdin, Out: out, Dir: dir, Backstop: loadBackstop(dir, logger), Logger: logger,
		Fence: func(lapse context.Context, t wire.Target) error { return fence(lapse, t, time.Duration(grace.Load())) },
		Grace: func(d time.Duration) { grace.Store(int64(d)) },
	})
}

// closePatience is how long an ending dead-man waits for programs to close their files in a fenced dataset.
// NFS-Ganesha does that some time after it has removed the export.
const closePatience = 10 * time.Second

func awaitFenced() {
	ctx, cancel := context.WithTimeout(context.Background(), closePatience)
	defer cancel()
	zfs.AwaitFenced(ctx)
}

// oomSpare is the oom_score_adj value that exempts a process from the out-of-memory killer.
const oomSpare = "-1000"

func spareFromOOM() error {
	if err := os.WriteFile("/proc/self/oom_score_adj", []byte(oomSpare), 0o600); err != nil {
		return fmt.Errorf("ask to be spared by the out-of-memory killer: %w", err)
	}
	return nil
}
