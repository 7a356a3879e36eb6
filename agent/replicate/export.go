package replicate

import (
	"context"
	"fmt"

	tarnv1 "tarn/proto/tarn/v1"
)

// HasEndpoint reports whether a replica is served at a service address or by a share server.
func HasEndpoint(e *tarnv1.Exports) bool { return e.GetService() != nil || e.GetShareServer() != nil }

// expose performs doExport and doUnexport. The export's state counts as unknown until the exporter has
// returned successfully.
func (w *Worker) expose(ctx context.Context, a action) error {
	mountpoint := w.shown // used if the dataset no longer exists
	if w.s.f.ds != nil {
		mountpoint = w.s.f.ds.Mountpoint
	}
	if a.kind == doExport {
		if err := w.awaitTreeForExport(ctx); err != nil {
			return err
		}
	}
	w.s.export = nil
	if a.kind == doUnexport {
		if err := w.unexport(ctx, mountpoint); err != nil {
			return fmt.Errorf("remove export: %w", err)
		}
		w.s.export, w.paths, w.ruleErrs = &exportState{}, nil, nil
		return nil
	}
	want := w.s.a.GetExports()
	if want == nil {
		want = &tarnv1.Exports{}
	}
	if w.s.inPlace() && len(want.GetRules()) == 0 && !HasEndpoint(want) {
		// Even an export without clients keeps the dataset busy, so that its user could not rename or destroy it.
		if err := w.unexport(ctx, mountpoint); err != nil {
			return fmt.Errorf("remove export: %w", err)
		}
		w.paths, w.ruleErrs, w.s.export = nil, nil, &exportState{active: true, revision: want.GetRevision(), readOnly: a.readOnly, at: mountpoint}
		return nil
	}
	paths, ruleErrs, err := w.cfg.Exports.Apply(ctx, mountpoint, want, a.readOnly)
	if err != nil {
		if HasEndpoint(want) {
			w.shown, w.s.export = mountpoint, &exportState{active: true, lapsed: true, at: mountpoint}
		}
		return fmt.Errorf("apply exports: %w", err)
	}
	w.paths, w.ruleErrs, w.shown = paths, ruleErrs, mountpoint
	w.s.export = &exportState{active: true, revision: want.GetRevision(), readOnly: a.readOnly, at: mountpoint}
	return nil
}

// unexport removes the export at mountpoint, and the last export too if the mountpoint has changed
// since. An empty mountpoint (none or legacy in ZFS) has no export.
func (w *Worker) unexport(ctx context.Context, mountpoint string) error {
	if w.shown != "" && w.shown != mountpoint {
		if err := w.cfg.Exports.Remove(ctx, w.shown); err != nil {
			return err
		}
	}
	w.shown = ""
	if mountpoint == "" {
		return nil
	}
	return w.cfg.Exports.Remove(ctx, mountpoint)
}
