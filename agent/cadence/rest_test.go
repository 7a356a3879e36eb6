package cadence

import (
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"tarn/agent/naming"
	"tarn/zfs"
	"tarn/zfs/memzfs"
)

func TestTreeRestsWhileItsChangesAreSmall(t *testing.T) {
	large := strings.Repeat("x", smallChange)
	for name, c := range map[string]struct {
		maxRest time.Duration
		// largeAt is the second before which one member gets a large change, and orderAt that of a resync. -1 is never.
		largeAt, orderAt int
		// want has the seconds with a round.
		want []int
	}{
		"outside of a promotion":   {0, -1, -1, []int{0, 1, 2, 3, 4, 5, 6, 7, 8, 9, 10}},
		"small changes":            {time.Minute, -1, -1, []int{0}},
		"a short RPO":              {3 * time.Second, -1, -1, []int{0, 3, 6, 9}},
		"a large change before it": {time.Minute, 0, -1, []int{0, 1}},
		"a large change within it": {time.Minute, 2, -1, []int{0, 6, 7}},
		"a resync":                 {time.Minute, -1, 4, []int{0, 4}},
	} {
		t.Run(name, func(t *testing.T) {
			rig(t, 3, func(cadence *Cadence, fs *memzfs.Host, names []string) {
				member := func(i int) Tracked {
					m := track(names[i], time.Second)
					m.Group, m.OneInstant, m.MaxRest = "g", true, c.maxRest
					m.Share, m.Member = "share"+names[i][len(names[i])-1:], strings.Repeat("m", i)
					return m
				}
				write := func(text string, to ...string) {
					for _, name := range to {
						if err := fs.Write(name, text, true); err != nil {
							t.Fatal(err)
						}
					}
				}
				var rounds []int
				var last uint64
				for second := range 11 {
					if write("x", names...); second == c.largeAt {
						write(large, names[1])
					}
					if second == 0 {
						cadence.batch.Lock()
						for i := range names {
							cadence.Set(member(i))
						}
						cadence.batch.Unlock()
					} else {
						<-time.After(time.Second) // the clock of the bubble
					}
					if second == c.orderAt {
						resynced := member(1)
						resynced.Resyncs = map[string]uint64{"copy": 1}
						cadence.Set(resynced)
					}
					synctest.Wait()
					_, versions, _ := fs.Peek(names[0])
					if round := naming.Round(zfs.History(versions).Newest().Name, member(0).Share); round != last {
						rounds, last = append(rounds, second), round
					}
				}
				if !slices.Equal(rounds, c.want) {
					t.Errorf("rounds at %v, want %v", rounds, c.want)
				}
			})
		})
	}
}

func TestTreeTakesOneRoundWhenItsMembersLearnOfAPromotionInTurn(t *testing.T) {
	rig(t, 3, func(c *Cadence, fs *memzfs.Host, names []string) {
		for _, name := range names {
			m := track(name, time.Hour)
			m.Group = "g"
			c.Set(m)
		}
		synctest.Wait()
		before, _ := c.Tracking(names[0])
		for _, name := range names {
			if err := fs.Write(names[0], "x", true); err != nil {
				t.Fatal(err)
			}
			m := track(name, time.Second)
			m.Group, m.MaxRest = "g", time.Minute
			c.Set(m)
			<-time.After(3 * time.Second) // the clock of the bubble
		}
		if after, _ := c.Tracking(names[0]); after.Taken != before.Taken+1 || after.Dirty != 0 {
			t.Errorf("%d rounds have left %d bytes", after.Taken-before.Taken, after.Dirty)
		}
	})
}
