package replicate

import (
	"context"
	"slices"
	"strings"

	"tarn/agent/inventory"
	"tarn/agent/naming"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/zfs"
)

// leftoverSeal returns a snapshot of sealHead that the active replica has, or the zero Version. It was to be put aside, but
// the share went on from it: the former owner took over again, or a revert was cancelled.
func (s *state) leftoverSeal() zfs.Version {
	if s.f.marks.Role != inventory.RolePrimary || s.f.marks.Epoch != s.a.GetEpoch() || !s.lease {
		return zfs.Version{}
	}
	for _, v := range s.f.versions {
		if v.Kind == zfs.KindSnapshot && strings.HasPrefix(v.Name, naming.DivergentPrefix) && s.hasOwned(naming.Epoch(v.Name, s.a.GetShareId())) {
			return v
		}
	}
	return zfs.Version{}
}

func (s *state) hasOwned(epoch uint64) bool {
	return slices.ContainsFunc(s.a.GetLineage(), func(e *tarnv1.LineageEntry) bool {
		return e.GetEpoch() == epoch && e.GetOwnerReplicaId() == s.a.GetReplicaId()
	})
}

// unseal makes an ordinary state of leftoverSeal, which copies receive, and which the policy keeps or removes.
func (w *Worker) unseal(ctx context.Context) error {
	v, share := w.s.leftoverSeal(), w.s.a.GetShareId()
	if err := w.cfg.Engine.Release(ctx, naming.HoldDivergent, v.FullName()); err != nil {
		return err
	}
	return w.cfg.Engine.RenameSnapshot(ctx, v.Dataset, v.Name, naming.Replication(share, naming.Epoch(v.Name, share), 0, v.Creation))
}
