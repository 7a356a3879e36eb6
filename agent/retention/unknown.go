package retention

import (
	"strings"
	"time"

	"tarn/agent/naming"
	"tarn/zfs"
)

// unknownFor is how long a replica must be missing from the assignment before its holds and bookmarks
// are removed. The delay allows for late assignments, and for peers that change roles in a promotion.
const unknownFor = time.Hour

// unknownReplicas tracks since when each owner of a hold or cursor has been missing from the
// assignment. A restart resets it, which can only delay their removal.
type unknownReplicas struct {
	since map[string]time.Time
}

// note records which owners are not in known, and returns those that have been unknown at every call
// for longer than unknownFor.
func (s *unknownReplicas) note(owners []string, known map[string]bool, now time.Time) map[string]bool {
	next, late := map[string]time.Time{}, map[string]bool{}
	for _, id := range owners {
		if known[id] {
			continue
		}
		since, ok := s.since[id]
		if !ok {
			since = now
		}
		next[id] = since
		if now.Sub(since) > unknownFor {
			late[id] = true
		}
	}
	s.since = next
	return late
}

// owners returns the ids of the replicas that own holds or cursor bookmarks on the dataset.
func owners(versions []zfs.Version, tags map[string][]string) []string {
	var ids []string
	for _, list := range tags {
		for _, tag := range list {
			if id := naming.HoldOwner(tag); id != "" {
				ids = append(ids, id)
			}
		}
	}
	for _, v := range versions {
		if id := naming.CursorOwner(v); id != "" {
			ids = append(ids, id)
		}
	}
	return ids
}

// holdKinds counts holds by kind: step, last, divergent or foreign. tarn never releases foreign holds.
func holdKinds(tags map[string][]string) map[string]int {
	kinds := map[string]int{"step": 0, "last": 0, "divergent": 0, "foreign": 0}
	for _, list := range tags {
		for _, tag := range list {
			switch {
			case strings.HasPrefix(tag, naming.HoldStep):
				kinds["step"]++
			case strings.HasPrefix(tag, naming.HoldLast):
				kinds["last"]++
			case tag == naming.HoldDivergent:
				kinds["divergent"]++
			default:
				kinds["foreign"]++
			}
		}
	}
	return kinds
}
