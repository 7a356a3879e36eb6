package reconcile

import (
	"cmp"
	"fmt"
	"strings"
	"time"

	"github.com/google/uuid"

	"tarn/internal/extraspec"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/raftfsm"
)

// reportPruning adds a user message, once per event, about the snapshots that a replica removed early
// or skipped, because it was short of space.
func (r *round) reportPruning(s *shareFacts, rep *tarnv1.Replica, p *tarnv1.EarlyPruning) {
	if p == nil {
		return
	}
	id := uuid.NewSHA1(uuid.NameSpaceOID, fmt.Append(nil, rep.GetId(), p.GetAt().AsTime().UnixNano())).String()
	if _, told := r.view.Message(id); told {
		return
	}
	var kinds []string
	for _, k := range []struct {
		count int32
		text  string
	}{
		{p.GetRecent(), "that no policy kept"},
		{p.GetFormer(), "that only a former policy kept"},
		{p.GetCopied(), "of the history, which a copy still has"},
		{p.GetAwaited(), "that a copy had not received yet"},
		{p.GetSkipped(), "that the copy skipped, since only a newer state fitted"},
	} {
		if k.count > 0 {
			kinds = append(kinds, fmt.Sprint(k.count, " ", k.text))
		}
	}
	place, fate, advice := "The storage pool", "removed early", "Ask the operator for space."
	if p.GetQuotaDataset() != "" {
		place, advice = "A quota that counts snapshots", "The operator can replace it by a refquota."
	}
	if p.GetSkipped() > 0 {
		place, fate = "A copy", "left out or removed early"
	}
	m := r.message(s, resourceOf(s, rep), actionUpdate, detailDriver, fmt.Sprintf(
		"%s was short of space at %s, and snapshots from %s to %s were %s: %s. `tarn share history %s` lists the states that are left. %s",
		place, stamp(p.GetAt().AsTime()), stamp(p.GetOldest().AsTime()), stamp(p.GetNewest().AsTime()), fate, strings.Join(kinds, "; "), s.GetId(), advice), "")
	m.Id = id
	r.batch.Messages = append(r.batch.Messages, m)
}

func stamp(t time.Time) string { return t.UTC().Format(time.RFC3339) }

// rolledBack reports whether a secondary has newer data than the active replica, which was rolled
// back, and waits for a decision.
func (s *shareFacts) rolledBack(target *tarnv1.Replica) bool {
	return s.report(target.GetId()).GetError().GetCode() == tarnv1.ReplicaErrorCode_REPLICA_ERROR_CODE_SOURCE_ROLLED_BACK
}

// aheadOfOwner is rolledBack for a replica and the members beside it.
func (l *layout) aheadOfOwner(rep *tarnv1.Replica) bool {
	for m, beside := range l.takers(l.share, rep) {
		if m.rolledBack(beside) {
			return true
		}
	}
	return l.share.rolledBack(rep)
}

// RollbackAdvice returns the text that explains why a planned promotion is impossible after the active
// replica was rolled back, and lists the options.
func RollbackAdvice(replicaID string) string {
	return "the active replica was rolled back, and this copy has the newer data. To go on from them: `tarn replica promote " + replicaID +
		" --force --reason 'mistaken rollback'`. To keep the rollback, write to the share, and promote when the copy is in sync"
}

// keepsOwnHistory returns why a replica may have snapshots that its heir will not get, or "".
func (l *layout) keepsOwnHistory(rep *tarnv1.Replica) string {
	switch {
	case l.givenUp(rep.GetHostId()) || raftfsm.MayBeAway(rep):
	case l.share.GetTree() != nil && (rep.GetManagedFrom() != "" || l.mayBeAdopted(rep)):
		return "is the tree " + raftfsm.TreeRoot(rep) + ", whose datasets may have older snapshots that no other replica has"
	case rep.GetManagedFrom() != "":
		return "was the dataset " + rep.GetManagedFrom() + ", and may have older snapshots that no other replica has"
	}
	return ""
}

// mayBeAdopted reports whether one of the datasets of a tree's copy may have existed before it. Only its host knows.
func (l *layout) mayBeAdopted(root *tarnv1.Replica) bool {
	for m, rep := range l.takers(l.share, root) {
		if !m.report(rep.GetId()).GetHistory().GetReceivedWhole() {
			return true
		}
	}
	return raftfsm.HasData(root) && l.share.report(root.GetId()).GetHistory() == nil
}

// losesHistory returns why deleting a replica might lose states of the share's history; "" if it would not. heir has
// the same retention policy, but receives only the history of the active replica. It is nil for an extra replica.
func (l *layout) losesHistory(rep, heir *tarnv1.Replica) string {
	if why := l.keepsOwnHistory(rep); why != "" || l.givenUp(rep.GetHostId()) || !raftfsm.HasData(rep) {
		return why
	}
	n, known := l.soleStates(l.share, rep, heir)
	for m, beside := range l.takers(l.share, rep) {
		more, told := l.soleStates(m, beside, heir)
		n, known = n+more, known && told
	}
	switch {
	case n > 0:
		return fmt.Sprintf("has %d more states of the share's history than the replicas that stay", n)
	case !known:
		return "may have states of the share's history that its successor lacks: their hosts have not said"
	}
	return ""
}

// soleStates counts the states that the policy keeps, and that only rep has. s is the layout's share or one of its
// members. An heir may skip states of the last hour, so those count only without one. With an older agent it compares
// the numbers of states.
func (l *layout) soleStates(s *shareFacts, rep, heir *tarnv1.Replica) (n int, known bool) {
	if extraspec.Keep(s.Share, rep) == nil {
		return 0, true
	}
	own, next := s.report(rep.GetId()).GetHistory(), s.report(l.view.Beside(s.Share, cmp.Or(heir, l.owner)).GetId()).GetHistory()
	if own == nil || next == nil { // a lost replica with the share's policy has no more than the others
		return 0, rep.GetKeep() == "" && (s.heard(rep.GetId()) != nil || l.lost(rep)) && (heir != nil || own != nil)
	}
	if own.GetList() == nil || next.GetList() == nil {
		return max(0, int(own.GetKeptStates()-next.GetKeptStates())), true
	}
	elsewhere := map[uint64]bool{}
	for _, o := range l.all(l.good) {
		if beside := l.view.Beside(s.Share, o); beside != rep {
			for _, guid := range s.report(beside.GetId()).GetHistory().GetList().GetKeptGuids() {
				elsewhere[guid] = true
			}
		}
	}
	kept := own.GetList().GetKeptGuids()
	for i, guid := range kept {
		// The newest is kept only because this copy has none after it yet.
		if !elsewhere[guid] && (i < int(own.GetKeptStates()) || heir == nil && i < len(kept)-1) {
			n++
		}
	}
	return n, true
}
