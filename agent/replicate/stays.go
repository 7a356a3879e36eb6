package replicate

import (
	"slices"

	"tarn/agent/naming"
	"tarn/internal/asof"
	"tarn/zfs"
)

// Each dataset of a group records its names, so that a restore from it alone knows the tree of an earlier time.

// SeeUncopied gives the worker of a group's copy the stays of the members that have no copy beside it yet.
func (w *Worker) SeeUncopied(stays asof.Journal) {
	if before := w.uncopiedMembers.Swap(&stays); before == nil || !slices.Equal(*before, stays) {
		w.poke()
	}
}

// staysMark returns the value of naming.MarkStays that d needs as the replica's dataset, or "" if it needs no new one.
func (s *state) staysMark(d zfs.Dataset) string {
	stays, before := asof.JournalOf(s.a.GetStays()), d.Local(naming.MarkStays)
	if len(stays) == 0 {
		return ""
	}
	if _, old := asof.Parse(before); s.a.GetShareId() != s.a.GetGroupId() {
		stays = stays.After(old)
	} else if s.following() && s.uncopiedMembers != nil {
		stays = slices.Insert(stays, len(stays)-1, *s.uncopiedMembers...)
	} else if s.following() && before != "" { // the agent has just started
		return ""
	}
	if text := stays.Text(s.a.GetGroupId()); text != before {
		return text
	}
	return ""
}

// withStays adds naming.MarkStays to the marks that are about to be set on d, if it needs that.
func (s *state) withStays(marks map[string]string, d zfs.Dataset) map[string]string {
	if text := s.staysMark(d); text != "" {
		marks[naming.MarkStays] = text
	}
	return marks
}
