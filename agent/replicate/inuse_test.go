package replicate

import (
	"context"
	"sync/atomic"
	"testing"

	"google.golang.org/protobuf/proto"
)

// testPrograms are the programs that are bound to a share, and a container that is not.
type testPrograms struct {
	running, unbound atomic.Bool
	answer           chan struct{} // the search takes until it is closed
}

func (p *testPrograms) Start(context.Context, string, string) error {
	p.running.Store(true)
	return nil
}

func (p *testPrograms) Stop(context.Context, string) error {
	p.running.Store(false)
	return nil
}

func (p *testPrograms) containers(ctx context.Context, _ string) ([]string, error) {
	select {
	case <-p.answer:
	case <-ctx.Done():
	}
	if p.unbound.Load() {
		return []string{"box"}, nil
	}
	return nil, nil
}

func TestBoundProgramsRunOnBesideAnUnboundContainer(t *testing.T) {
	c, a, b := pairOn(t, inMemory)
	c.until("in sync", inSync(a, b))
	a.kill()
	a.programs, a.want = &testPrograms{answer: make(chan struct{})}, proto.CloneOf(a.want)
	a.programs.unbound.Store(true)
	a.want.TargetName = "app"
	a.start()
	c.until("the programs run", a.programs.running.Load)

	prepared := proto.CloneOf(a.want)
	prepared.PreparingOpId = "op"
	a.assign(prepared)
	c.until("the leader is told to wait", func() bool { return len(a.report().GetInUse().GetBy()) > 0 })
	close(a.programs.answer)
	c.until("the search has ended", func() bool { return a.report().GetInUse().GetContainers() })
	if use := a.report().GetInUse(); use.GetOpId() != "op" || len(use.GetBy()) != 1 || !a.programs.running.Load() {
		t.Errorf("in use: %v; the programs run: %v", use, a.programs.running.Load())
	}

	a.programs.unbound.Store(false)
	c.until("nobody uses the share", func() bool { return len(a.report().GetInUse().GetBy()) == 0 })
	if a.programs.running.Load() {
		t.Error("the promotion may begin while the programs run")
	}
}
