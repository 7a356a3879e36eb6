package cli

import (
	"context"
	"errors"
	"fmt"
	"testing"

	"tarn/agent"
	"tarn/cmd/tarn/command"
)

func TestSignalHidesNoFailedUnmount(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if code := command.ExitCode(interrupted(ctx, ctx.Err())); code != exitInterrupted {
		t.Errorf("an interrupted command ends with %d", code)
	}
	err := interrupted(ctx, fmt.Errorf("%w: busy", agent.ErrStillMounted))
	if !errors.Is(err, agent.ErrStillMounted) || command.ExitCode(err) != exitFailure {
		t.Errorf("an agent that could not unmount ends with %d: %v", command.ExitCode(err), err)
	}
}
