package offsite

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"tarn/internal/display"
	"tarn/internal/loop"
	tarnv1 "tarn/proto/tarn/v1"
)

const (
	lookEvery = 5 * time.Second
	// retryAfter is the pause after a failed backup or notification.
	retryAfter = time.Minute
	// bootPatience is how long a host that was off waits for the cluster before it calls that silent.
	bootPatience = 10 * time.Minute
	remindEvery  = 24 * time.Hour
)

// Teller sends a notification about problems to the receiver with a URL.
type Teller func(ctx context.Context, url string, began, ended []*tarnv1.Problem) error

// Run fetches backups and sends the host's own notifications until ctx ends.
func (g *Guard) Run(ctx context.Context, read BackupReader, tell Teller) error {
	w := &watch{Guard: g, tell: tell, started: time.Now()}
	for {
		pause := lookEvery
		if err := errors.Join(w.notify(ctx), g.backUp(ctx, read)); err != nil && ctx.Err() == nil {
			g.cfg.Logger.Warn("a backup of the control plane or a notification has failed", "err", err)
			pause = retryAfter
		}
		if loop.Sleep(ctx, pause) != nil {
			return nil
		}
	}
}

// watch tells of the cluster's silence and of its orders to destroy data.
type watch struct {
	*Guard
	tell    Teller
	started time.Time
}

func (w *watch) notify(ctx context.Context) error {
	url, err := os.ReadFile(filepath.Join(w.cfg.Dir, notifyFile))
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	w.mu.Lock()
	contact, told := w.ledger.Contact, w.ledger.SilenceTold
	untold := slices.DeleteFunc(w.ledger.Waiting(), func(o *Order) bool { return o.Told || o.Kind == tarnv1.HeldOrderKind_HELD_ORDER_KIND_SNAPSHOT })
	stopped := slices.DeleteFunc(w.ledger.Stopped(), func(e *Entry) bool { return e.LeftTold })
	began, dropped := append(w.heldProblem(untold), stoppedProblem(stopped)...), w.ledger.Dropped
	w.mu.Unlock()
	var ended []*tarnv1.Problem
	silent := !contact.IsZero() && time.Since(contact) > w.cfg.Silence && time.Since(w.started) > min(w.cfg.Silence, bootPatience)
	if silent && time.Since(told) > remindEvery {
		began, told = append(began, silence(contact, dropped)), time.Now()
	} else if time.Since(contact) <= w.cfg.Silence && !told.IsZero() {
		ended, told = []*tarnv1.Problem{{Kind: tarnv1.ProblemKind_PROBLEM_KIND_HOME_SILENT}}, time.Time{}
	}
	if err == nil && len(began)+len(ended) > 0 {
		err = w.tell(ctx, strings.TrimSpace(string(url)), began, ended)
	}
	if err != nil {
		return err
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, o := range untold {
		o.Told = true
	}
	for _, e := range stopped {
		e.LeftTold = true
	}
	w.ledger.SilenceTold = told
	w.save()
	return nil
}

func (w *watch) heldProblem(orders []*Order) []*tarnv1.Problem {
	var all []*tarnv1.HeldOrder
	for _, o := range orders {
		all = append(all, o.Message(w.cfg.Hold))
	}
	if len(all) == 0 {
		return nil
	}
	return []*tarnv1.Problem{{
		Kind: tarnv1.ProblemKind_PROBLEM_KIND_ORDER_HELD, Severity: tarnv1.Severity_SEVERITY_WARNING, Command: "tarn offsite list",
		Text: "home has ordered the off-site host to destroy data: " + display.HeldOrders(all),
	}}
}

// Stopped returns the copies that the cluster no longer updates, apart from those of members, which come and go.
func (l *Ledger) Stopped() (all []*Entry) {
	for _, id := range slices.Sorted(maps.Keys(l.Replicas)) {
		if e := l.Replicas[id]; !e.Left.IsZero() && e.Label != nil && e.label().GetMemberName() == "" {
			all = append(all, e)
		}
	}
	return all
}

func stoppedProblem(all []*Entry) []*tarnv1.Problem {
	if len(all) == 0 {
		return nil
	}
	text := fmt.Sprintf("home no longer updates the off-site copy of share %q", all[0].ShareName)
	if len(all) > 1 {
		text += fmt.Sprintf(", and those of %d more", len(all)-1)
	}
	return []*tarnv1.Problem{{Kind: tarnv1.ProblemKind_PROBLEM_KIND_ORPHANS, Severity: tarnv1.Severity_SEVERITY_WARNING, Command: "tarn offsite list", Text: text}}
}

// DroppedText says that the cluster does not know the host.
const DroppedText = "home has removed this off-site host from its cluster, and sends it nothing"

func silence(contact time.Time, dropped bool) *tarnv1.Problem {
	text := "home is silent: the off-site host has had no answer"
	if dropped {
		text = DroppedText
	}
	return &tarnv1.Problem{
		Kind: tarnv1.ProblemKind_PROBLEM_KIND_HOME_SILENT, Severity: tarnv1.Severity_SEVERITY_WARNING, Since: timestamppb.New(contact), Command: "tarn doctor",
		Text: text + " since " + contact.Format(time.RFC3339),
	}
}
