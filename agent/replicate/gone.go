package replicate

import (
	"slices"

	"tarn/agent/retention"
	"tarn/agent/stream"
	"tarn/zfs"
)

// A copy keeps the snapshots of people and of other tools until its source says that it lacks them. Each pull asks about
// some. The answers are not stored on disk: without one a snapshot stays.

// nextInquiry returns the snapshots about which the next pull asks. They take turns if there are too many for one.
func (w *Worker) nextInquiry() (guids []zfs.GUID) {
	others := slices.DeleteFunc(slices.Clone(w.s.f.versions), func(v zfs.Version) bool { return !retention.IsOthers(v) })
	for i := range min(len(others), stream.MaxInquiry) {
		guids = append(guids, others[(w.upkeep.inquired+i)%len(others)].GUID)
	}
	return guids
}

// noteGone records the source's answer to the inquiry of a pull. A rename there can cut a listing short, so a snapshot is
// gone only after the second such answer; until then its entry is false.
func (w *Worker) noteGone(r pullResult) {
	if r.step.Gone == nil {
		return
	}
	w.upkeep.inquired += len(r.inquired)
	before, gone := w.goneFromSource(), map[zfs.GUID]bool{}
	for _, v := range w.s.f.versions {
		if isSure, wasMissed := before[v.GUID]; wasMissed {
			gone[v.GUID] = isSure
		}
	}
	for _, guid := range r.inquired {
		if _, wasMissed := gone[guid]; slices.Contains(r.step.Gone, guid) {
			gone[guid] = wasMissed
		} else {
			delete(gone, guid)
		}
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.view.gone = gone
}

func (w *Worker) goneFromSource() map[zfs.GUID]bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.view.gone
}
