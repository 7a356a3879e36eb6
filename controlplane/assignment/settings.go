package assignment

import (
	"slices"

	"tarn/internal/extraspec"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/raftfsm"
)

// fillSettings sets what the dataset of a replica is to record, and whether its host may know better.
func (f *facts) fillSettings(a *tarnv1.Assignment, r *tarnv1.Replica) {
	a.Unheard = slices.Contains(f.share.GetFencing().GetUnheardReplicaIds(), r.GetId())
	switch {
	case a.GetRole() == tarnv1.Role_ROLE_RELEASING:
		a.Settings = f.partingSettings()
	case a.GetRole() == tarnv1.Role_ROLE_DELETING || raftfsm.Unsettled(f.share):
	case raftfsm.IsOffsite(r):
		a.Settings = f.view.OffsiteSettings(f.share)
	default:
		a.Settings = f.own
	}
}

// partingSettings returns the settings that stay on a dataset that is given back, so that it has them if it joins a
// tree. They are nil for a share that ends together with its tree, or has none.
func (f *facts) partingSettings() *tarnv1.OwnSettings {
	own := f.share.GetRecoveredSettings()
	if f.group != nil && !f.view.Leaves(f.group) {
		own = f.own
	}
	if extraspec.SameOwn(own, nil) {
		return nil
	}
	return own
}
