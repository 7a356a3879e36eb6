package consensus

import (
	"sync"
	"time"

	"github.com/hashicorp/raft"
)

// longestRest limits how long a request is held back. A follower that has restarted learns the commit index from it.
const longestRest = time.Second

// rests holds back the requests that tell a follower nothing new. raft sends the commit index to each follower every
// 50 to 100 ms, also to one that has it, which would be most of an idle node's work. A longer CommitTimeout would delay
// every change on the followers. Heartbeats are never held back.
type rests struct {
	longest time.Duration
	grown   signal

	mu     sync.Mutex
	stored uint64 // the last index that this node has begun to store
	told   map[raft.ServerID]position
}

// position is the end of a log that is committed whole. It is zero for any other state.
type position struct{ term, index uint64 }

func positionOf(req *raft.AppendEntriesRequest) position {
	if len(req.Entries) > 0 || req.LeaderCommitIndex != req.PrevLogEntry {
		return position{}
	}
	return position{req.Term, req.PrevLogEntry}
}

func isHeartbeat(req *raft.AppendEntriesRequest) bool {
	return len(req.Entries) == 0 && req.PrevLogEntry == 0
}

func newRests(longest time.Duration) *rests {
	return &rests{longest: longest, told: map[raft.ServerID]position{}}
}

// wait returns at once, unless the follower has accepted the same request before. Then it waits until the log grows,
// or the longest rest has passed.
func (r *rests) wait(id raft.ServerID, req *raft.AppendEntriesRequest) {
	grown, at := r.grown.wait(), positionOf(req)
	r.mu.Lock()
	repeats := at.index != 0 && r.told[id] == at && r.stored <= at.index
	r.mu.Unlock()
	if repeats {
		select {
		case <-grown:
		case <-time.After(r.longest):
		}
	}
}

// sent records whether a follower has accepted a request.
func (r *rests) sent(id raft.ServerID, req *raft.AppendEntriesRequest, accepted bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if !accepted {
		delete(r.told, id)
	} else if !isHeartbeat(req) {
		r.told[id] = positionOf(req)
	}
}

// end ends the rests of all requests for a log that is shorter than index.
func (r *rests) end(index uint64) {
	r.mu.Lock()
	r.stored = index
	r.mu.Unlock()
	r.grown.fire()
}

// wakingLog ends the rests before it stores entries, so that the held requests are answered during the write.
type wakingLog struct {
	*raft.LogCache
	rests *rests
}

// StoreLogs implements raft.LogStore.
func (l wakingLog) StoreLogs(logs []*raft.Log) error {
	if len(logs) > 0 {
		l.rests.end(logs[len(logs)-1].Index)
	}
	return l.LogCache.StoreLogs(logs)
}
