package lease

import (
	"context"
	"errors"
	"io"
	"net"
	"os"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"tarn/agent/deadman/wire"
)

const deadmanPatience = time.Second

// pipedProcess is a dead-man in memory. It confirms orders unless it is silent, and exits only when it is killed.
type pipedProcess struct {
	conn           net.Conn
	silent, killed atomic.Bool
	orders         atomic.Int32
	exited         chan struct{}
}

func (p *pipedProcess) serve() {
	for lines := wire.Lines(p.conn); lines.Scan(); {
		p.orders.Add(1)
		order, err := wire.DecodeOrder(lines.Bytes())
		if err != nil || p.silent.Load() {
			continue
		}
		if wire.WriteLine(p.conn, wire.Answer{Sequence: order.Sequence}) != nil {
			return
		}
	}
}

func (p *pipedProcess) Wait() error {
	<-p.exited
	return nil
}

func (p *pipedProcess) Kill() {
	if !p.killed.Swap(true) {
		_ = p.conn.Close()
		close(p.exited)
	}
}

// pipedDeadman returns a Deadman that can start one process. Call it in a bubble.
func pipedDeadman(t *testing.T) (*Deadman, *pipedProcess) {
	t.Helper()
	ours, theirs := net.Pipe()
	p := &pipedProcess{conn: theirs, exited: make(chan struct{})}
	t.Cleanup(p.Kill)
	go p.serve()
	d, err := NewDeadman(DeadmanConfig{Patience: deadmanPatience, Connect: func() (wire.Process, net.Conn) { return p, ours }})
	if err != nil {
		t.Fatal(err)
	}
	return d, p
}

func armedFor(id string) []wire.Armed {
	return []wire.Armed{{Target: share(id, 1).Target, Deadline: time.Hour}}
}

func TestDeadmanThatMayHaveToFenceOutlivesTheAgent(t *testing.T) {
	for name, c := range map[string]struct {
		armed           []wire.Armed
		starting, stuck bool
		killed          bool
		waited          time.Duration
	}{
		"an idle one gets time to exit":    {waited: deadmanPatience},
		"an armed one is not waited for":   {armed: armedFor("a")},
		"a stuck and idle one is killed":   {stuck: true, killed: true},
		"a stuck and armed one stays":      {stuck: true, armed: armedFor("a")},
		"one that is still starting stays": {starting: true},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				d, p := pipedDeadman(t)
				p.silent.Store(c.starting)
				ctx, stop := context.WithCancel(t.Context())
				done := make(chan error, 1)
				go func() { done <- d.Run(ctx) }()
				synctest.Wait()
				if !c.starting {
					p.silent.Store(c.stuck)
					if err := d.Arm(ctx, c.armed); (err != nil) != c.stuck {
						t.Errorf("arming gives %v", err)
					}
					synctest.Wait()
				}
				stopped := time.Now()
				stop()
				if err := <-done; err != nil {
					t.Error(err)
				}
				if waited := time.Since(stopped); p.killed.Load() != c.killed || waited != c.waited {
					t.Errorf("killed: %t, after %s", p.killed.Load(), waited)
				}
			})
		})
	}
}

func TestDeadmanThatNeverAnswersIsKilled(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d, p := pipedDeadman(t)
		p.silent.Store(true)
		if _, err := d.start(t.Context()); err == nil || d.Up() || !p.killed.Load() {
			t.Errorf("up: %t, killed: %t, %v", d.Up(), p.killed.Load(), err)
		}
	})
}

func TestDeadmanIsToldToForgetOnlyWhatIsArmed(t *testing.T) {
	for id, want := range map[string]int32{"armed": 1, "unknown": 0} {
		synctest.Test(t, func(t *testing.T) {
			d, p := pipedDeadman(t)
			d.Inherit(armedFor("armed"))
			if _, err := d.start(t.Context()); err != nil {
				t.Fatal(err)
			}
			before := p.orders.Load()
			d.Disarm(share(id, 1).Target)
			synctest.Wait()
			if got := p.orders.Load() - before; got != want {
				t.Errorf("%s: %d orders, want %d", id, got, want)
			}
		})
	}
}

func TestArmingFailsIfTheDeadmanHasJustEnded(t *testing.T) {
	d := &Deadman{config: DeadmanConfig{Grace: func() time.Duration { return 0 }}, up: make(chan struct{})}
	close(d.up) // as a caller sees it who has looked before the end
	if err := d.Arm(t.Context(), armedFor("a")); !errors.Is(err, ErrNoDeadman) {
		t.Errorf("it gives %v", err)
	}
}

func TestMalformedAnswerIsSkipped(t *testing.T) {
	const answers = `{"fenced":{"dataset":"malformed"},"error":1}` + "\n" + `{"fenced":{"dataset":"sound"}}` + "\n"
	ours, theirs := net.Pipe()
	p := &pipedProcess{conn: theirs, exited: make(chan struct{})}
	p.Kill()
	var fenced []string
	note := func(target wire.Target, _ error) { fenced = append(fenced, target.Dataset) }
	newSession(p, ours).listen(io.NopCloser(strings.NewReader(answers)), nil, note, nil)
	if !slices.Equal(fenced, []string{"sound"}) {
		t.Errorf("%q count as fenced", fenced)
	}
}

func TestDeadmanMayBeStartedByAFunction(t *testing.T) {
	start := func(_, _ *os.File) (wire.Process, error) { return nil, errors.ErrUnsupported }
	if _, err := NewDeadman(DeadmanConfig{Start: start}); err != nil {
		t.Error(err)
	}
}
