package api

import (
	"context"
	"testing"
	"testing/synctest"
	"time"
)

type electing struct {
	Cluster
	until time.Time
}

func (e electing) HearsLeader() bool { return !time.Now().Before(e.until) }

func TestManyCallsWaitForAnElection(t *testing.T) {
	const ms = time.Millisecond
	for _, c := range []struct{ election, deadline, least, most time.Duration }{
		{0, time.Hour, 0, 0},
		{500 * ms, time.Hour, 500 * ms, 1000 * ms},
		{time.Hour, time.Hour, longestElectionWait, longestElectionWait},
		{time.Hour, 300 * ms, 200 * ms, 200 * ms},
	} {
		synctest.Test(t, func(t *testing.T) {
			begun := time.Now()
			w := newElectionWait(electing{until: begun.Add(c.election)})
			ctx, cancel := context.WithTimeout(t.Context(), c.deadline)
			defer cancel()
			for range quickRefusals + 1 { // only the last waits
				w.wait(ctx)
			}
			if took := time.Since(begun); took < c.least || took > c.most {
				t.Errorf("%v: the calls took %s", c, took)
			}
		})
	}
}
