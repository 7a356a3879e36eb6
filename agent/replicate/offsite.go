package replicate

import (
	"fmt"

	"tarn/agent/naming"
	tarnv1 "tarn/proto/tarn/v1"
)

// The checks in this file concern only off-site and local copies.

// inRecovery reports whether this is an off-site replica of a lost share. It has no source until that is back.
func (s *state) inRecovery() bool { return lacksSource(s.a) }

func lacksSource(a *tarnv1.Assignment) bool { return a.GetOffsite() != nil && a.GetSource() == nil }

// unnoted returns the marks that a replica has yet to set: its stays and settings, and for a secondary its proof, the newest
// moment of its group and, during a recovery, up to where its states have to stay.
func (s *state) unnoted() map[string]string {
	marks := s.withStays(map[string]string{}, *s.f.ds)
	if text := s.settingsMark(*s.f.ds); text != "" {
		marks[s.settingsName()] = text
	}
	s.f.renewBoundaries(marks)
	if !s.following() {
		return marks
	}
	s.proof.addTo(marks, *s.f.ds)
	if s.moment != "" && s.moment != s.f.ds.Local(naming.MarkMoment) {
		marks[naming.MarkMoment] = s.moment
	}
	if newest := s.f.versions.Newest().CreateTXG; s.a.GetRecovering() && newest > s.f.earlier {
		marks[naming.MarkEarlier] = s.f.boundaries().Name(newest)
	}
	return marks
}

// onOtherPool reports whether the replica's pool has the name of the one that it was made on, and is another.
func (s *state) onOtherPool() bool {
	want := s.a.GetOffsite().GetPoolGuid()
	return want != "" && s.poolGUID != 0 && want != s.poolGUID.String()
}

// otherPool is the refusal to fill such a pool.
type otherPool string

// Error implements error.
func (pool otherPool) Error() string {
	return fmt.Sprintf("pool %s is not the one that has this copy, but another of that name. Give each disk a name of its own: "+
		"`zpool export %[1]s`, `zpool import %[1]s %[1]s2`, `tarn setup --pool %[1]s2`. If it replaces the former one, delete the replica and create it again", string(pool))
}
