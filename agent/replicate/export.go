package replicate

import (
	"context"
	"fmt"

	"tarn/agent/binds"
	"tarn/agent/inventory"
	tarnv1 "tarn/proto/tarn/v1"
)

// exportResult is the outcome of the last calls of the Exporter.
type exportResult struct {
	shown    lastExport
	paths    []*tarnv1.ReportedExport
	ruleErrs []*tarnv1.RuleError
	// hasServer means that the last export had a service address with a server of its own, as a share or a group's root.
	hasServer   bool
	lockHolders [][]byte
}

// HasEndpoint reports whether a replica is served at a service address or by a share server.
func HasEndpoint(e *tarnv1.Exports) bool { return e.GetService() != nil || e.GetShareServer() != nil }

// lastExport is the export that a worker has applied or suspended last.
type lastExport struct {
	mountpoint string
	suspended  bool
}

// expose performs doExport and doUnexport. The export's state counts as unknown until the exporter has
// returned successfully.
func (w *Worker) expose(ctx context.Context, a action) error {
	mountpoint := w.exports.shown.mountpoint // used if the dataset no longer exists
	if w.s.f.ds != nil {
		mountpoint = w.s.f.ds.Mountpoint
	}
	if a.kind == doExport {
		if w.s.export == nil || !w.s.export.active { // an unmount may have been given up
			w.tellBinds(ctx, binds.Rebind)
		}
		if err := w.awaitTreeForExport(ctx); err != nil {
			return err
		}
	}
	w.s.export = nil
	if a.kind == doUnexport && w.s.exportsPause && w.s.lease && w.hasOnlyForeignExport(mountpoint) { // it would not return
		w.s.export = &exportState{}
		return nil
	}
	if a.kind == doUnexport {
		if err := w.unexport(ctx, mountpoint, w.s.exportEnd()); err != nil {
			return fmt.Errorf("remove export: %w", err)
		}
		if w.exports.hasServer && w.cfg.LockHolders != nil && w.s.clientsWait() {
			w.exports.lockHolders = w.cfg.LockHolders(ctx, mountpoint)
		}
		w.s.export, w.exports.paths, w.exports.ruleErrs = &exportState{waits: w.s.clientsWait()}, nil, nil
		return nil
	}
	want := w.s.a.GetExports()
	if want == nil {
		want = &tarnv1.Exports{}
	}
	w.exports.hasServer, w.exports.lockHolders = want.GetService() != nil && !want.GetService().GetInHost() && !want.GetMember(), nil
	if w.s.inPlace() && len(want.GetRules()) == 0 && !HasEndpoint(want) {
		if err := w.exportToNoClient(ctx, mountpoint); err != nil {
			return fmt.Errorf("remove export: %w", err)
		}
		w.exports.paths, w.exports.ruleErrs, w.s.export = nil, nil, &exportState{active: true, revision: want.GetRevision(), readOnly: a.readOnly, at: mountpoint}
		return nil
	}
	ctx, cancel := w.whileMounted(ctx)
	defer cancel()
	paths, ruleErrs, err := w.cfg.Exports.Apply(ctx, mountpoint, want, a.readOnly)
	if err != nil {
		if HasEndpoint(want) {
			w.exports.shown, w.s.export = lastExport{mountpoint: mountpoint}, &exportState{active: true, lapsed: true, at: mountpoint}
		}
		return fmt.Errorf("apply exports: %w", err)
	}
	w.exports.paths, w.exports.ruleErrs, w.exports.shown = paths, ruleErrs, lastExport{mountpoint: mountpoint}
	w.s.export = &exportState{active: true, revision: want.GetRevision(), readOnly: a.readOnly, at: mountpoint}
	return nil
}

// exportToNoClient removes tarn's export: even one without clients keeps the dataset busy, so that its user could not
// rename or destroy it. If the only export is another program's, its clients stay, and it is a problem.
func (w *Worker) exportToNoClient(ctx context.Context, mountpoint string) error {
	if w.hasOnlyForeignExport(mountpoint) {
		return nil
	}
	return w.unexport(ctx, mountpoint, covered)
}

func (w *Worker) hasOnlyForeignExport(mountpoint string) bool {
	return w.exports.shown.mountpoint == "" && w.cfg.OnlyForeignExport != nil && w.cfg.OnlyForeignExport(mountpoint)
}

// exportEnd is a way in which an export ends.
type exportEnd int

const (
	removed   exportEnd = iota // before an unmount
	suspended                  // the same, and its clients wait
	covered                    // the dataset stays mounted, perhaps inside another export
)

func (s *state) exportEnd() exportEnd {
	switch {
	case s.clientsWait():
		return suspended
	case s.a.GetRole() == tarnv1.Role_ROLE_RELEASING && s.staysMounted():
		return covered
	}
	return removed
}

// clientsWait reports whether this host is expected to serve the same data again, so that the end of an export makes
// its clients wait. A promotion may yet be cancelled. A former owner that follows has outdated data.
func (s *state) clientsWait() bool {
	switch s.a.GetRole() {
	case tarnv1.Role_ROLE_ACTIVE, tarnv1.Role_ROLE_FENCED:
		return s.f.ds != nil && s.f.ds.Mountpoint != "" && !s.a.GetSeal()
	case tarnv1.Role_ROLE_SECONDARY:
		return s.f.ds != nil && s.f.ds.Mountpoint != "" && s.readable() && s.f.marks.Role == inventory.RoleReplica && s.forked() == nil && !s.modified
	}
	return false
}

// waitsInVain reports whether clients wait for an export that does not come back.
func (s *state) waitsInVain() bool {
	return s.export != nil && s.export.waits && !s.clientsWait() && s.f.moved == nil
}

// unexport ends the export at mountpoint. An empty mountpoint (none or legacy in ZFS) has no export.
//
// If the mountpoint has changed, it also removes the last export, unless that is suspended. The helper may no longer
// accept its path, and the next Apply replaces it.
func (w *Worker) unexport(ctx context.Context, mountpoint string, end exportEnd) error {
	if last := w.exports.shown; last.mountpoint != "" && last.mountpoint != mountpoint && !last.suspended {
		if err := w.cfg.Exports.Remove(ctx, last.mountpoint); err != nil {
			return err
		}
	}
	switch w.exports.shown = (lastExport{}); {
	case mountpoint == "":
		return nil
	case end == covered && w.cfg.Cover != nil:
		return w.cfg.Cover(ctx, mountpoint)
	case end == suspended:
		w.exports.shown = lastExport{mountpoint: mountpoint, suspended: true}
		return w.cfg.Exports.Suspend(ctx, mountpoint)
	}
	return w.cfg.Exports.Remove(ctx, mountpoint)
}

// mayBeCovered reports whether the dataset is a mounted member whose exports are tarn's affair. Those of a backup are not.
func (s *state) mayBeCovered() bool { return s.isMember() && s.mounted() && s.kind() == "" }

// uncovered runs a step in which ZFS may mount a covered dataset anew. Its cover would keep it busy.
func (w *Worker) uncovered(ctx context.Context, step func(context.Context) error) error {
	if w.cfg.Cover == nil || !w.s.mayBeCovered() {
		return step(ctx)
	}
	mountpoint := w.s.f.ds.Mountpoint
	if err := w.cfg.Exports.Remove(ctx, mountpoint); err != nil {
		return fmt.Errorf("remove export: %w", err)
	}
	err := step(ctx)
	if open := w.cfg.Cover(ctx, mountpoint); open != nil {
		w.log.Warn("the dataset is closed to NFS clients only after a while", "mountpoint", mountpoint, "err", open)
	}
	return err
}
