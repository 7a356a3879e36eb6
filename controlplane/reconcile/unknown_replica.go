package reconcile

import (
	"fmt"
	"iter"
	"time"

	"google.golang.org/protobuf/proto"

	"tarn/controlplane/observe"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/raftfsm"
)

// restoredPatience is how long the leader of a restored cluster waits for all hosts to report their
// unknown replicas before it settles shares. A host that reports one later blocks the share again.
const restoredPatience = 30 * time.Second

// allHostsReported reports whether every host has listed its unknown replicas, or restoredPatience has
// passed. It waits at least one report interval, so that hosts missing from the state can register
// again.
func (r *round) allHostsReported() bool {
	led := r.obs.Now.Sub(r.obs.Since)
	if led >= restoredPatience {
		return true
	}
	if led < r.obs.ReportInterval {
		return false
	}
	for h := range r.view.Hosts() {
		// A list made before the host learned of the restore does not count.
		revision, _ := r.view.HostRevision(h.GetId())
		if seen := r.obs.Hosts[h.GetId()]; !h.GetOffsite() && (seen == nil || !seen.OrphansTold || seen.OrphansAt < revision) {
			return false
		}
	}
	return true
}

// newUnknownReplicas returns the share's reported replicas that are not in the state, have an epoch
// above known and are not recorded yet. It returns none unless the cluster was restored: only then can
// a host know more than the state.
func (r *round) newUnknownReplicas(s *shareFacts, known uint64) []*tarnv1.UnknownReplica {
	if !r.view.Restored() {
		return nil
	}
	var out []*tarnv1.UnknownReplica
	for _, u := range r.unknownByShare()[s.GetId()] {
		if h, _ := r.view.Host(u.GetHostId()); !h.GetOffsite() && u.GetEpoch() > known && u.GetEpoch() <= lastEpoch && !alreadyRecorded(s.Share, u) {
			out = append(out, u)
		}
	}
	return out
}

func alreadyRecorded(s *tarnv1.Share, u *tarnv1.UnknownReplica) bool {
	list := s.GetFencing().GetUnknownReplicas()
	for _, have := range list {
		if have.GetReplicaId() == u.GetReplicaId() {
			return true
		}
	}
	return len(list) >= raftfsm.MaxUnknown
}

// unknownByShare returns the datasets of unknown replicas by share id, in the order of the hosts.
func (r *round) unknownByShare() map[string][]*tarnv1.UnknownReplica {
	if r.looked {
		return r.strange
	}
	r.looked, r.strange = true, make(map[string][]*tarnv1.UnknownReplica)
	for u := range Unknown(r.view, r.obs) {
		r.strange[u.GetShareId()] = append(r.strange[u.GetShareId()], u)
	}
	return r.strange
}

// describeUndecided returns the text that names the undecided unknown replica with the newest data,
// and the operator's options; "" if there is none.
func (r *round) describeUndecided(s *shareFacts, detail bool) string {
	list := raftfsm.Undecided(s.Share)
	if len(list) == 0 {
		return ""
	}
	u := list[0]
	for _, next := range list {
		if next.GetEpoch() > u.GetEpoch() || next.GetEpoch() == u.GetEpoch() && next.GetPrimary() {
			u = next
		}
	}
	where := ""
	if host, ok := r.view.Host(u.GetHostId()); ok && detail {
		where = " on host " + host.GetName()
	}
	if raftfsm.Mirrored(s.Share) {
		return fmt.Sprintf("an operator: the control plane was restored from a backup of epoch %d, and replica %s%s, which it does not know, has data of epoch %d; a writable share cannot adopt it: "+
			"`tarn replica unknown dismiss %[2]s` goes on without it, and its files stay in the directory brick of its dataset", s.fencing.GetEpoch(), u.GetReplicaId(), where, u.GetEpoch())
	}
	return fmt.Sprintf("an operator: the control plane was restored from a backup of epoch %d, and replica %s%s, which it does not know, has data of epoch %d; `tarn replica unknown adopt %s` makes it one again, and `tarn replica unknown dismiss %s` goes on without it",
		s.fencing.GetEpoch(), u.GetReplicaId(), where, u.GetEpoch(), u.GetReplicaId(), u.GetReplicaId())
}

// Unknown iterates over datasets that hosts have reported for replicas that the state does not
// have on those hosts, in the order of the hosts' ids.
func Unknown(view *raftfsm.View, observed *observe.Snapshot) iter.Seq[*tarnv1.UnknownReplica] {
	return func(yield func(*tarnv1.UnknownReplica) bool) {
		for h := range view.Hosts() {
			seen := observed.Hosts[h.GetId()]
			if seen == nil {
				continue
			}
			for _, told := range seen.Unknown {
				if r, ok := view.Replica(told.GetReplicaId()); ok && r.GetHostId() == h.GetId() {
					continue // It is a known replica; the host has not received its assignment yet.
				}
				u := proto.CloneOf(told)
				u.HostId, u.Host = h.GetId(), h.GetName()+"@"+h.GetBackend()+"#"+u.GetPool()
				u.FoundAt, u.DismissedBy = nil, ""
				if !yield(u) {
					return
				}
			}
		}
	}
}
