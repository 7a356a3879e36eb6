package stream

import (
	"maps"
	"time"

	"google.golang.org/protobuf/proto"

	tarnv1 "tarn/proto/tarn/v1"
)

// An agent that ends tells the receivers which snapshot has all its writes. They keep that word in memory, until the
// host answers again. A receiver that has restarted knows nothing, since it may have missed such an answer.

// Stop announces that the agent of a session ends, and that a replica's head has all its writes. The replica must have
// taken none since the time closed. Stop does nothing unless the head is known to be complete up to that time.
func (b *Board) Stop(replicaID, session string, closed time.Time) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if p := b.entries[replicaID]; p != nil && p.head.Dirty == 0 && !p.head.AsOf.Before(closed) {
		b.generation++
		p.head.stoppedBy, p.generation = session, b.generation
		b.wakeLocked()
	}
}

// OwesStop reports whether a peer has yet to confirm the announcement of Stop.
func (b *Board) OwesStop(replicaID, peer string) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	p := b.entries[replicaID]
	return p != nil && p.head.stoppedBy != "" && b.heard[peer] < p.generation
}

// stops are the announcements that a Feed has heard. They outlast the heads, and the subscriptions.
type stops struct {
	byShare map[string]stop
	boots   map[string]uint64 // by host: the board that answered last
}

type stop struct {
	host string
	said *tarnv1.CleanStop
}

func newStops() stops { return stops{byShare: map[string]stop{}, boots: map[string]uint64{}} }

func (s stops) take(host string, a headsAnswer) {
	if s.boots[host] != a.Boot {
		s.boots[host] = a.Boot
		maps.DeleteFunc(s.byShare, func(_ string, old stop) bool { return old.host == host })
	}
	for _, w := range a.Heads {
		if w.StoppedBy != "" {
			s.byShare[w.Share] = stop{host, &tarnv1.CleanStop{Epoch: w.Epoch, HeadGuid: uint64(w.GUID), SessionId: w.StoppedBy}}
		} else if s.byShare[w.Share].host == host {
			delete(s.byShare, w.Share)
		}
	}
}

// Stopped returns the announcement with which a share's source has ended, or nil.
func (f *Feed) Stopped(shareID string) *tarnv1.CleanStop {
	f.mu.Lock()
	defer f.mu.Unlock()
	return proto.CloneOf(f.stops.byShare[shareID].said)
}
