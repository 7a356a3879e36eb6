package replicate

import (
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"tarn/agent/naming"
	tarnv1 "tarn/proto/tarn/v1"
)

// TestFormerOwnerWithoutChangesPutsNothingAside: after a boot it takes snapshots in which no file has changed.
func TestFormerOwnerWithoutChangesPutsNothingAside(t *testing.T) {
	for name, story := range map[string]struct {
		written, last, hold string
		// takeover is when the other host took over, counted from the snapshots.
		takeover time.Duration
		aside    int
		// alone means that no snapshot of tarn precedes the last one.
		alone bool
	}{
		"unchanged":                    {last: naming.DivergentPrefix + "1", hold: naming.HoldDivergent},
		"written":                      {written: "lost\n", last: naming.DivergentPrefix + "1", hold: naming.HoldDivergent, aside: 1},
		"a user's snapshot":            {last: naming.UserPrefix + "wanted", hold: naming.HoldDivergent, aside: 1},
		"held by a tool":               {last: "hourly", hold: "backup", takeover: -time.Hour, aside: 1},
		"a tool's, of the owner":       {last: "hourly", hold: naming.HoldDivergent, takeover: time.Hour, aside: 1},
		"a person's, and nothing else": {last: "by-hand", takeover: time.Hour, aside: 1, alone: true},
		"named, after the takeover":    {last: "before-upgrade", takeover: -time.Hour, aside: 1, alone: true},
		"a tool's, and nothing else":   {last: "hourly", takeover: -time.Hour, alone: true},
		"a tool's, after the takeover": {last: "hourly", hold: naming.HoldDivergent, takeover: -time.Hour},
	} {
		t.Run(name, func(t *testing.T) {
			everywhere(t, func(t *testing.T, on maker) {
				c, a, b := pairOn(t, on)
				a.write("kept\n")
				c.until("in sync", inSync(a, b))
				b.kill()
				a.kill()
				if story.written != "" {
					a.write(story.written)
				}
				if !story.alone {
					c.must(a.fs.Snapshot(t.Context(), a.dataset()+"@"+naming.Replication(c.share, 1, 1000, time.Now())))
				}
				c.must(a.fs.Snapshot(t.Context(), a.dataset()+"@"+story.last))
				if story.hold != "" {
					c.must(a.fs.Hold(t.Context(), story.hold, a.dataset()+"@"+story.last))
				}
				lineage := []*tarnv1.LineageEntry{
					{Epoch: 1, OwnerReplicaId: a.replica},
					{Epoch: 2, OwnerReplicaId: b.replica, BaseGuid: b.head(), At: timestamppb.New(time.Now().Add(story.takeover))},
				}
				a.lease.set(0)
				b.lease.set(2)
				a.want, b.want = a.secondary(2, b), b.active(2)
				a.want.Lineage, b.want.Lineage = lineage, lineage
				a.want.Keep = &tarnv1.KeepPolicy{Prefixes: []*tarnv1.KeptPrefix{{Prefix: "before-"}}}
				b.start()
				c.until("the new owner serves", func() bool { return b.report().GetWritable() })
				b.write("new\n")
				a.start()
				c.until("the former owner follows", inSync(b, a))
				if got := a.report().GetDivergentCopies(); len(got) != story.aside {
					t.Errorf("put aside: %v", got)
				}
			})
		})
	}
}
