package offsite

import (
	"slices"
	"testing"

	"tarn/zfs"
)

func TestCommonRound(t *testing.T) {
	for name, c := range map[string]struct {
		members [][]uint64
		want    uint64
	}{
		"none":                         {[][]uint64{nil, nil}, 0},
		"one is behind":                {[][]uint64{{3, 4, 5}, {3, 4}}, 4},
		"one has skipped a round":      {[][]uint64{{3, 4}, {3, 5}}, 3},
		"one has no data":              {[][]uint64{{3, 4}, {3, 4}, nil}, 4},
		"new ones beside a failed one": {[][]uint64{{4, 5}, {4}, {5}, {5}}, 4},
	} {
		var members []*Pace
		for _, ids := range c.members {
			p := &Pace{}
			p.Rounds = map[uint64]zfs.Version{}
			for _, id := range ids {
				p.Rounds[id] = zfs.Version{GUID: 1, CreateTXG: id}
			}
			members = append(members, p)
		}
		for range 2 {
			if slices.Reverse(members); commonRound(members) != c.want {
				t.Errorf("%s: got %d, want %d", name, commonRound(members), c.want)
			}
		}
	}
}
