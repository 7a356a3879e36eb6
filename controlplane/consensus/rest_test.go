package consensus

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"
)

func TestOnlyRepeatedRequestsRest(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRests(time.Second)
		idle := raft.AppendEntriesRequest{Term: 2, PrevLogEntry: 7, LeaderCommitIndex: 7}
		uncommitted := raft.AppendEntriesRequest{Term: 2, PrevLogEntry: 8, LeaderCommitIndex: 7}
		send := func(name string, req raft.AppendEntriesRequest, accepted bool, want time.Duration) {
			t.Helper()
			begun := time.Now()
			r.wait("follower", &req)
			if r.sent("follower", &req, accepted); time.Since(begun) != want {
				t.Errorf("%s waited %s, want %s", name, time.Since(begun), want)
			}
		}
		send("the first request", idle, true, 0)
		send("a heartbeat", raft.AppendEntriesRequest{Term: 2}, true, 0)
		send("the repetition", idle, false, time.Second)
		send("the retry", idle, true, 0)
		time.AfterFunc(time.Millisecond, func() { r.end(8) })
		send("the repetition beside a new entry", idle, true, time.Millisecond)
		send("a repetition that is overtaken", idle, true, 0)
		send("the new entry", uncommitted, true, 0)
		send("the wait for its commit", uncommitted, true, 0)
	})
}
