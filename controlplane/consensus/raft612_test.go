package consensus

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"time"

	"github.com/hashicorp/raft"
)

// refusingStore is a log that can hold one write back and then refuse it.
type refusingStore struct {
	*raft.InmemStore
	refuseAfter atomic.Pointer[context.Context]
}

func (s *refusingStore) StoreLogs(logs []*raft.Log) error {
	if held := s.refuseAfter.Swap(nil); held != nil {
		<-(*held).Done()
		return errors.New("refused")
	}
	return s.InmemStore.StoreLogs(logs)
}

// With pipelining, a refusal that has later entries behind it soon ends the replication to that follower.
func TestFollowerThatRefusedAnEntryGetsLaterOnes(t *testing.T) {
	c := newBareCluster(t, func(nt *raft.NetworkTransport) raft.Transport {
		return transport{NetworkTransport: nt, acks: newAckTable(), rests: newRests(0)}
	})
	for range 12 {
		leader, self := c.warmLeader(t)
		follower := c.stores[(self+1)%len(c.stores)]
		held, release := context.WithTimeout(t.Context(), time.Second)
		follower.refuseAfter.Store(&held)
		for range 5 {
			_ = leader.Apply([]byte("x"), 0).Error() // a busy machine may change the leader
		}
		release()
		leader, _ = c.warmLeader(t)
		want := leader.CommitIndex()
		eventually(t, "the follower catches up", func() bool {
			last, err := follower.LastIndex()
			return err == nil && last >= want
		})
	}
}
