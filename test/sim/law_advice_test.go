package sim

import (
	"context"
	"fmt"
	"slices"
	"time"

	"tarn/internal/loop"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/test/advice"
)

const (
	// adviceEvery is the least time between two looks at the problems.
	adviceEvery = 6 * time.Second
	// retryAdvice is the time after which a dry run is repeated. A command that only reads is tried once.
	retryAdvice = time.Minute
)

// tryAdvice begins to try the commands that problems advise, beside the steps. It returns the function that ends that.
func (w *world) tryAdvice() (stop func()) {
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan struct{})
	go func() {
		defer close(done)
		tried := map[string]time.Time{}
		for loop.Sleep(ctx, adviceEvery) == nil && w.awaitTick(ctx) {
			for _, c := range w.advised(ctx) {
				if at, before := tried[c.String()]; !before || c.Effect == advice.HasDryRun && time.Since(at) > retryAdvice {
					tried[c.String()] = time.Now()
					w.try(ctx, c)
				}
			}
		}
	}()
	return func() { cancel(); <-done }
}

// awaitTick lets the adviser rest through holidays, which have no ticks. It returns false once ctx has ended.
func (w *world) awaitTick(ctx context.Context) bool {
	select {
	case <-w.ticked:
	case <-ctx.Done():
	}
	return ctx.Err() == nil
}

// advised is a command with the node that has advised it.
type advised struct {
	advice.Command
	by *machine
}

// advised returns the commands of the present problems that can be tried without a change. Without a leader any node answers.
func (w *world) advised(ctx context.Context) (all []advised) {
	status := w.anyStatus(ctx)
	by := slices.IndexFunc(w.nodes, func(m *machine) bool { return m.node.id == status.GetAnsweredBy() })
	for _, p := range status.GetProblemDetails() {
		commands, err := advice.Of(p)
		if err != nil {
			w.badAdvice.Store(new(err.Error()))
		}
		for _, c := range commands {
			if c.Effect <= advice.HasDryRun {
				all = append(all, advised{c, w.nodes[by]})
			}
		}
	}
	return all
}

func (w *world) anyStatus(ctx context.Context) (status *tarnv1.ClusterStatus) {
	for _, consistency := range []tarnv1.Consistency{tarnv1.Consistency_CONSISTENCY_LINEARIZABLE, tarnv1.Consistency_CONSISTENCY_STALE} {
		if status == nil {
			brief, cancel := context.WithTimeout(ctx, 2*time.Second)
			status, _ = w.api.Operator.GetStatus(brief, &tarnv1.GetStatusRequest{Consistency: consistency}) // without one nothing is advised
			cancel()
		}
	}
	return status
}

// try notes a command that is refused three times while it is advised. The cluster may change between advice and trial.
func (w *world) try(ctx context.Context, c advised) {
	var code int
	var output string
	for range 3 {
		brief, cancel := context.WithTimeout(ctx, 20*time.Second)
		code, output = w.runTarn(brief, c.Args, c.by)
		cancel()
		same := func(other advised) bool { return other.by == c.by && slices.Equal(other.Args, c.Args) }
		if !advice.IsRefusal(code, output) || loop.Sleep(ctx, time.Second) != nil || !slices.ContainsFunc(w.advised(ctx), same) {
			return
		}
	}
	w.badAdvice.Store(new(fmt.Sprintf("`%s` is advised, and ends with %d: %s", c, code, output)))
}

func (w *world) checkAdvice() {
	loop.Wake(w.ticked)
	if text := w.badAdvice.Load(); text != nil {
		w.broken(statementsAreTrue, "%s", *text)
	}
}
