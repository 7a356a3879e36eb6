package chaos

import (
	"slices"
	"strings"
	"time"
)

// checkServed fails if a share has confirmed no write for half a lease.
func (r *run) checkServed(from, to time.Time) {
	for _, share := range r.shares {
		times := []time.Time{from, to}
		for _, w := range r.oracle.confirmed(share) {
			if w.acked.After(from) && w.acked.Before(to) {
				times = append(times, w.acked)
			}
		}
		slices.SortFunc(times, time.Time.Compare)
		for i, at := range times[1:] {
			if gap := at.Sub(times[i]); gap > leaseTime/2 {
				r.t.Errorf("share %s took no write for %s until %s, although its owner reached the leader or all copies", share, gap, at.Format(time.StampMicro))
			}
		}
	}
}

// sparesHosts reports whether steps move no share, and leave the hosts and the links between them alone.
func sparesHosts(steps []step) bool {
	harmless := []string{"cut-from-control", "cut-replies-of-control", "cut-leader-from-agents", "no-majority", "kill-all-control", "no-udp", "snapshot", "delete-snapshot"}
	return !slices.ContainsFunc(steps, func(s step) bool {
		ofNode := s.kind != "bridge" && (s.on == roleLeader || strings.HasPrefix(s.on, roleFollower))
		return !ofNode && !slices.Contains(harmless, s.kind)
	})
}
