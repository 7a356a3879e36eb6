package problem

import (
	"slices"

	"tarn/internal/display"
	tarnv1 "tarn/proto/tarn/v1"
)

// checkWays finds the foreign exports of a host's replicas, and the mounts that are lost or would fail at a boot.
func (t *tally) checkWays(h *tarnv1.Host) {
	seen, heard := t.Soft.Host(h.GetId())
	if !heard || isDown(h) {
		return
	}
	for _, found := range seen.Ways {
		r, _ := t.View.Replica(found.GetReplicaId())
		s, known := t.View.Share(r.GetShareId())
		if !known || r.GetHostId() != h.GetId() {
			continue
		}
		f := finding{about: aboutReplica(s, r), command: "tarn runbook foreign-export"}
		if exports := found.GetWays().GetExports(); len(exports) > 0 {
			f.kind = tarnv1.ProblemKind_PROBLEM_KIND_FOREIGN_EXPORT
			t.addProblem(f, "%s has an export outside of its access rules: %s. On %s, %s. `tarn access allow %s CLIENT` admits a client.",
				t.shareText(s), display.Export(exports[0]), h.GetName(), display.WholeExportRemedy(exports[0]), t.shareRef(s))
		}
		binds := found.GetWays().GetBinds()
		if i := slices.IndexFunc(binds, func(b *tarnv1.BindMount) bool { return b.GetError() != "" }); i >= 0 {
			f.kind, f.command = tarnv1.ProblemKind_PROBLEM_KIND_BIND_MOUNT_LOST, "tarn runbook lost-bind-mount"
			t.addProblem(f, "%s lacks its bind mount at %s on %s: %s. tarn keeps trying; `%s` says how to end that.",
				t.shareText(s), binds[i].GetPath(), h.GetName(), binds[i].GetError(), f.command)
		} else if early := found.GetWays().GetEarlyMounts(); len(early) > 0 {
			f.kind, f.command = tarnv1.ProblemKind_PROBLEM_KIND_BIND_MOUNT_LOST, "tarn runbook lost-bind-mount"
			t.addProblem(f, "%s will not boot because of %s: %s. On that host, %s.",
				h.GetName(), t.shareText(s), display.EarlyMount(early[0]), display.EarlyMountRemedy(early[0]))
		}
	}
}
