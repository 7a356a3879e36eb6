package replicate

import (
	"context"
	"errors"
	"fmt"
	"path"
	"slices"
	"strings"
	"time"

	"tarn/zfs"
)

// pausePatience is how long Pause waits for the worker to finish its current round.
const pausePatience = 30 * time.Second

// runBetweenRounds hands job to the worker's goroutine, which runs it between two rounds. It does not wait for
// the job to finish.
func (w *Worker) runBetweenRounds(ctx context.Context, job func(run context.Context)) error {
	select {
	case w.jobs <- job:
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

// Pause unexports and unmounts the replica, and keeps it that way until ctx ends.
func (w *Worker) Pause(ctx context.Context) error {
	done := make(chan error, 1)
	waiting, cancel := context.WithTimeout(ctx, pausePatience)
	defer cancel()
	err := w.runBetweenRounds(waiting, func(run context.Context) {
		var err error
		if w.s.a != nil && w.s.mounted() {
			if err = w.execute(run, do(doUnexport)); err == nil {
				err = w.execute(run, do(doUnmount))
			}
		}
		done <- err
		w.stale = true
		select {
		case <-ctx.Done():
		case <-run.Done():
		}
	})
	if err != nil {
		return err
	}
	return <-done
}

// pauseClones pauses the shares that are clones of the replica's snapshots until ctx ends, if the engine cannot
// rename a dataset while one of them is in use.
func (w *Worker) pauseClones(ctx context.Context) error {
	if !w.cfg.Lacks.RenameBesideClones || w.cfg.Pause == nil {
		return nil
	}
	all, err := w.cfg.Engine.Datasets(ctx, w.l.root())
	if err != nil {
		return fmt.Errorf("list clones: %w", err)
	}
	for _, clone := range clonesOf(all, w.l.dataset()) {
		if err := w.cfg.Pause(ctx, path.Base(clone)); err != nil {
			return fmt.Errorf("pause the clone %s: %w", clone, err)
		}
	}
	return nil
}

// clonesOf returns the clones of a dataset's snapshots, and their clones.
func clonesOf(all []zfs.Dataset, dataset string) (clones []string) {
	for _, d := range all {
		if strings.HasPrefix(d.Origin, dataset+"@") {
			clones = slices.Concat(clones, []string{d.Name}, clonesOf(all, d.Name))
		}
	}
	return clones
}

// renameSnapshot renames a snapshot of the replica. If the engine fails because a clone is served, that clone pauses.
func (w *Worker) renameSnapshot(ctx context.Context, from, to string) error {
	err := w.cfg.Engine.RenameSnapshot(ctx, w.l.dataset(), from, to)
	if !errors.Is(err, zfs.ErrBusy) || !w.cfg.Lacks.RenameBesideClones {
		return err
	}
	ctx, resume := context.WithCancel(ctx)
	defer resume()
	if err := w.pauseClones(ctx); err != nil {
		return err
	}
	return w.cfg.Engine.RenameSnapshot(ctx, w.l.dataset(), from, to)
}
