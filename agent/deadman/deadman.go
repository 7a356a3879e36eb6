package deadman

import (
	"context"
	"fmt"
	"log/slog"
	"path"
	"strings"
	"time"

	"tarn/agent/conf"
	"tarn/agent/deadman/wire"
	"tarn/agent/inplace"
)

// Run is the main function of the dead-man process, which Config.DeadmanCommand starts. It
// fences datasets when their lease ends, even if the agent is stopped or dead. dir is the agent's data
// directory, the command's last argument.
func Run(dir string, log *slog.Logger) error {
	return runProcess(dir, newFencer(dir).fence, log)
}

// RunWithin is Run for a dead-man that the helper starts. It does not trust the agent's
// orders, and fences only ZFS datasets at or below those in within, and claimed ones in place.
func RunWithin(dir string, within []string, log *slog.Logger) error {
	steps := newFencer(dir)
	return runProcess(dir, func(lapse context.Context, t wire.Target, grace time.Duration) error {
		if t.Container.Root != "" && !inplace.Handed(dir, t.Container.Root, true) {
			t.Container = wire.Container{}
		}
		if t.Engine == conf.StorageZFS && t.Replica != "" {
			return steps.fence(lapse, t, grace)
		}
		for _, root := range within {
			if (t.Engine == conf.StorageZFS || t.Engine == conf.TargetAddress) && (t.Dataset == root || strings.HasPrefix(t.Dataset, root+"/")) {
				return steps.fence(lapse, t, grace)
			}
		}
		return fmt.Errorf("dataset %s is not below %s: it is not this agent's", path.Clean(t.Dataset), strings.Join(within, ", "))
	}, log)
}
