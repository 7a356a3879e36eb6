package metrics

import (
	"strconv"
	"testing"
)

func TestLargeFleetKeepsTheSharesInTrouble(t *testing.T) {
	for limit, want := range map[int]string{0: "well dead late split 0", 4: "well dead late split 0", 3: "split late dead 0", 2: "split late 1"} {
		f := Fleet{
			MaxShares: limit, Hosts: []HostSample{{Host: "off"}},
			Shares:   []ShareSample{{Share: "well", Served: 1}, {Share: "dead", PrimaryHost: "off"}, {Share: "late", Served: 1}, {Share: "split", Served: 1, Writers: []string{"a", "b"}}},
			Replicas: []ReplicaSample{{Share: "well"}, {Share: "dead", Reason: "source_down"}, {Share: "late", Reason: "pool_full"}, {Share: "split"}},
		}
		omitted, got := f.keepTroubled(), ""
		for _, s := range f.Shares {
			got += s.Share + " "
		}
		if got += strconv.Itoa(omitted); got != want || len(f.Replicas) != len(f.Shares) {
			t.Errorf("limit %d: %q with %d replicas, want %q", limit, got, len(f.Replicas), want)
		}
	}
}
