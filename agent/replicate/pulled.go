package replicate

import (
	"cmp"
	"errors"
	"time"

	"tarn/agent/stream"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/zfs"
)

// pulled takes a result in.
func (w *Worker) pulled(r pullResult) {
	w.pull.cancel()
	w.pull, w.s.pulling, w.s.changedAt = nil, false, time.Now()
	w.count(r)
	if p := &w.s.props; r.properties != nil {
		p.take(*r.properties, r.source, cmp.Or(r.askedAgain, r.begun))
	} else if r.err != nil {
		p.ask = true
	}
	if r.err != nil {
		w.pullFailed(r)
		return
	}
	delete(w.failures, doPull)
	delete(w.failures, doPullStaging)
	w.s.confirmed, w.s.flags, w.s.otherFlags, w.s.lighter = true, r.step.Flags, "", ""
	w.s.tail.shared, w.s.tail.newest, w.s.aheadSince = r.step.To, 0, time.Time{}
	if r.staging {
		w.stale = true
	} else {
		w.took(r)
	}
	w.s.wantPull = w.s.wantPull || r.step.Behind > 1 || r.staging
	w.arrived(r)
	if !w.s.wantPull {
		w.s.caughtUp = true
		if !w.compare {
			w.resync.compared = w.resync.wanted
		}
	}
}

// took brings what is known of the dataset up to date after a receive.
func (w *Worker) took(r pullResult) {
	if w.s.f.ds == nil { // it was renamed away when it was looked at last, and has come back
		w.stale = true
		return
	}
	switch {
	case r.versions != nil:
		w.catalog.Put(r.asked, r.versions)
	case r.got.GUID != 0:
		w.catalog.Add(r.asked, r.got)
	default:
		return
	}
	w.s.f.versions, w.s.f.ds.ResumeToken = w.catalog.Versions(), ""
}

// arrived lets the lag follow a pull.
func (w *Worker) arrived(r pullResult) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.view.clock.saw(r.step.To, stepAsOf(r.step, r.begun))
	w.view.behind = max(0, r.step.Behind-1)
}

func (w *Worker) count(r pullResult) {
	kind := r.step.Kind
	if kind == "" || r.step.UpToDate() {
		return
	}
	result := "ok"
	if r.err != nil {
		result = "retry"
	}
	w.hooks.Step(w.cfg.ShareID, w.cfg.ReplicaID, kind, result)
}

// pullFailed cures what can be cured at once and leaves the rest to a later try.
func (w *Worker) pullFailed(r pullResult) {
	w.s.wantPull, w.stale = true, true
	k := doPull
	if r.staging {
		k, w.s.bareStream = doPullStaging, w.s.bareStream || r.step.To != 0 && refusedValue(r.err)
	}
	cured := w.cure(r)
	if _, forked := commonOf(r); forked && w.s.diverged == nil { // no failure: a tail is in the way, or the copy waits
		delete(w.failures, k)
		return
	}
	if cured && r.bytes > 0 {
		delete(w.failures, k) // it went on from where it was: a first failure again
	}
	w.failed(k, r.err)
	if cured && w.failures[k].count == 1 {
		w.failures[k].until = time.Time{}
	}
}

// cure notes what has to be done before the next try; true when that makes an
// immediate one worthwhile.
func (w *Worker) cure(r pullResult) bool {
	switch common, forked := commonOf(r); {
	case forked:
		w.forked(common, r.err)
		return true
	case errors.Is(r.err, errOvertaken):
		return true
	case w.s.overTail() && (errors.Is(r.err, zfs.ErrDiverged) || errors.Is(r.err, zfs.ErrModified)):
		if w.s.deadToken = w.s.token(); !w.s.deadToken {
			w.s.diverged = new(w.s.tail.pinnedOn)
		}
		return true
	case errors.Is(r.err, zfs.ErrTokenInvalid), errors.Is(r.err, zfs.ErrBaseMissing):
		w.s.deadToken = w.s.token() || w.s.stagingToken()
		return w.s.deadToken
	case errors.Is(r.err, zfs.ErrUnsupported) && lighter(r.step.Flags) != "":
		w.s.lighter = lighter(r.step.Flags)
		return true
	case errors.Is(r.err, zfs.ErrStreamFlags) && !r.staging && w.s.f.flags() == "" && w.s.otherFlags == "":
		w.s.otherFlags = largeBlocks(r.step.Flags)
		return w.s.otherFlags != ""
	case errors.Is(r.err, zfs.ErrStreamFlags) && !r.staging:
		w.s.otherFlags = "" // neither fits now; what is in the way may be mended, at either end
		return false
	case errors.Is(r.err, zfs.ErrModified) && !r.staging && w.s.a.GetRole() == tarnv1.Role_ROLE_SECONDARY:
		w.s.modified = true
		return true
	case errors.Is(r.err, zfs.ErrResumable), errors.Is(r.err, zfs.ErrStreamTruncated), errors.Is(r.err, stream.ErrUnreachable):
		return r.bytes > 0 && !w.cfg.Lacks.Resume // what arrived is a token now
	}
	return false
}

// commonOf returns the newest common snapshot, 0 for none, if the source answered that histories have forked.
func commonOf(r pullResult) (common zfs.GUID, forked bool) {
	if d, ok := errors.AsType[*stream.DivergedError](r.err); ok {
		return d.Common, !r.staging
	}
	return 0, errors.Is(r.err, stream.ErrNoCommon) && !r.staging
}

// largeBlocks turns -L over in flags that were a guess: what tool made a copy that was
// taken over, and how, nobody knows. "" when they were none.
func largeBlocks(flags string) string {
	f, err := zfs.ParseStreamFlags(flags)
	if err != nil || f.Raw {
		return ""
	}
	f.LargeBlocks = !f.LargeBlocks
	return f.String()
}
