package observe

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	tarnv1 "tarn/proto/tarn/v1"
)

const (
	// refusalLife is how long a refused registration is listed. A refused agent retries every few
	// seconds.
	refusalLife = time.Minute
	// maxRefused bounds the agents whose refusals are kept.
	maxRefused = 1000
)

// Refuse records that the registration of an agent was refused at now. id is the identity in its
// certificate, said is how the agent describes itself.
func (s *State) Refuse(id string, said *tarnv1.Host, reason string, now time.Time) {
	s.refuse(id, said, &tarnv1.RefusedRegistration{Reason: reason}, now)
}

// RefuseOld is like Refuse, for an agent whose release is too old.
func (s *State) RefuseOld(said *tarnv1.Host, reason string, now time.Time) {
	s.refuse(said.GetId(), said, &tarnv1.RefusedRegistration{Reason: reason, TooOld: true}, now)
}

// RefusedOld returns the last argument of RefuseOld for a host, or nil. Treat it as immutable.
func (s *State) RefusedOld(id string) *tarnv1.Host {
	s.mu.Lock()
	defer s.mu.Unlock()
	if h := s.refused[id]; h.GetRefused().GetTooOld() {
		return h
	}
	return nil
}

func (s *State) refuse(id string, said *tarnv1.Host, why *tarnv1.RefusedRegistration, now time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	maps.DeleteFunc(s.refused, func(_ string, h *tarnv1.Host) bool { return now.Sub(h.GetRefused().GetAt().AsTime()) > refusalLife })
	if _, known := s.refused[id]; !known && len(s.refused) >= maxRefused {
		return
	}
	h := proto.CloneOf(said)
	if h == nil {
		h = &tarnv1.Host{}
	}
	h.Id, h.State = id, tarnv1.HostState_HOST_STATE_UNSPECIFIED
	why.At, why.Address = timestamppb.New(now), said.GetAddress()
	h.Refused = why
	s.refused[id] = h
}

// Accept forgets the refusal of an agent, because it has registered.
func (s *State) Accept(id string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.refused, id)
}

// Refused returns the agents that were refused within the last minute, sorted by name. Treat them
// as immutable.
func (s *State) Refused(now time.Time) []*tarnv1.Host {
	s.mu.Lock()
	defer s.mu.Unlock()
	var out []*tarnv1.Host
	for _, h := range s.refused {
		if now.Sub(h.GetRefused().GetAt().AsTime()) <= refusalLife {
			out = append(out, h)
		}
	}
	slices.SortFunc(out, func(a, b *tarnv1.Host) int {
		return cmp.Or(cmp.Compare(a.GetName(), b.GetName()), cmp.Compare(a.GetId(), b.GetId()))
	})
	return out
}
