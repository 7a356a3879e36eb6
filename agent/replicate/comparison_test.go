package replicate

import (
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"tarn/agent/naming"
	"tarn/agent/retention"
	"tarn/agent/verify"
	"tarn/internal/compared"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/zfs"
)

const (
	resultEqual     = tarnv1.ComparisonResult_COMPARISON_RESULT_EQUAL
	resultDifferent = tarnv1.ComparisonResult_COMPARISON_RESULT_DIFFERENT
	resultUnsafe    = tarnv1.ComparisonResult_COMPARISON_RESULT_UNSAFE_BLOCKS
	codeDamaged     = tarnv1.ReplicaErrorCode_REPLICA_ERROR_CODE_DATA_DAMAGED
)

// verified orders a comparison, and returns its answer.
func (h *testHost) verified() *tarnv1.Comparison {
	h.c.t.Helper()
	order := timestamppb.Now()
	h.change(func(a *tarnv1.Assignment) { a.VerifyOrderedAt = order })
	h.c.until("the order is answered", func() bool { return proto.Equal(h.report().GetComparison().GetOrder(), order) })
	return h.report().GetComparison()
}

// countDigests returns the number of times that the hosts have read a snapshot for a comparison. fail is optional.
func (c *cluster) countDigests(fail func(*testHost) error) *atomic.Int32 {
	n := new(atomic.Int32)
	for _, h := range c.hosts {
		h.mem.SetHooks(func(_ int, op, _ string) error {
			if op != "digest" {
				return nil
			}
			if n.Add(1); fail != nil {
				return fail(h)
			}
			return nil
		}, nil)
	}
	return n
}

// move promotes a copy, and lets all other hosts follow it.
func (c *cluster) move(from, to *testHost, epoch uint64) {
	c.t.Helper()
	c.activate(to, from, epoch+1, c.demote(from, to, epoch))
	for _, h := range c.hosts {
		if h != to && h != from {
			next := h.secondary(epoch+1, to)
			next.Lineage = to.want.GetLineage()
			h.assign(next)
		}
	}
}

func TestCopyIsFoundEqual(t *testing.T) { everywhere(t, copyIsFoundEqual) }

func copyIsFoundEqual(t *testing.T, on maker) {
	c, a, b := pairOn(t, on)
	a.write("first\n")
	c.until("in sync", inSync(a, b))
	found := b.verified()
	if found.GetResult() != resultEqual || found.GetEqualAt() == nil || found.GetObstacle() != nil {
		t.Fatalf("found %v", found)
	}
	c.until("the result is noted", func() bool {
		d, _, _ := b.fs.Peek(b.dataset())
		return d.Local(naming.MarkCompared) != ""
	})
	b.kill()
	b.start()
	c.until("the result outlasts the agent", func() bool { return proto.Equal(b.report().GetComparison(), found) })
}

func TestSpoiledCopyIsDamagedUntilItIsMended(t *testing.T) {
	c, a, b := pair(t)
	c.until("in sync", inSync(a, b))
	b.mem.SpoilNextReceive()
	a.write("first\n")
	c.until("in sync", func() bool { return inSync(a, b)() && b.report().GetHeadGuid() == b.head() })
	if found := b.verified(); found.GetResult() != resultDifferent || found.GetObjectCount() != 1 || found.GetEqualAt() != nil {
		t.Fatalf("found %v", found)
	}
	b.kill()
	b.start()
	c.until("damaged after a restart", b.tells(codeDamaged, "differs from the active replica in 1 file"))
	c.countDigests(func(*testHost) error { return zfs.ErrUnsupported })
	if found := b.verified(); found.GetObstacle() == nil || !compared.Damaged(found) {
		t.Errorf("an attempt that could not compare has left %v", found)
	}
	c.countDigests(nil)
	b.change(func(as *tarnv1.Assignment) { as.DamagedGuid = b.report().GetDatasetGuid() })
	c.until("sent anew", func() bool { return inSync(a, b)() && len(b.report().GetDivergentCopies()) == 1 })
	if found := b.verified(); found.GetResult() != resultEqual || b.report().GetDamaged() {
		t.Errorf("after the mend: %v", found)
	}
}

func TestFailedComparisonIsNoDifference(t *testing.T) {
	c, a, b := pair(t)
	c.until("in sync", inSync(a, b))
	var failures atomic.Int32
	c.countDigests(func(*testHost) error {
		if n := int(failures.Add(1)); n <= 4 {
			return []error{zfs.ErrPoolUnavailable, zfs.ErrHung, zfs.ErrNotExist, zfs.ErrUnclassified}[n-1]
		}
		return nil
	})
	if found := b.verified(); found.GetResult() != resultEqual {
		t.Errorf("after failures that pass: %v", found)
	}
	unreadableOn := func(bad *testHost) func(*testHost) error {
		return func(h *testHost) error { return map[*testHost]error{bad: zfs.ErrUnreadable}[h] }
	}
	c.countDigests(unreadableOn(a))
	if found := b.verified(); !found.GetObstacle().GetSourceUnreadable() || b.report().GetDamaged() || b.report().GetError() != nil {
		t.Errorf("with a source that cannot be read: %v", b.report())
	}
	c.countDigests(func(*testHost) error { return zfs.ErrUnclassified })
	if found := b.verified(); found.GetObstacle() == nil || found.GetObstacle().GetSourceUnreadable() || b.report().GetError() != nil {
		t.Errorf("with a failure that lasts: %v", b.report())
	}
	c.countDigests(unreadableOn(b))
	b.verified()
	c.until("a copy that cannot be read is damaged", b.tells(codeDamaged, "cannot read"))
}

func TestPromotionsWithOneRecordSizeCostNoComparison(t *testing.T) {
	for _, share := range []struct {
		size int
		// older removes the marks, as if an earlier release had made the copies.
		older bool
	}{{16 << 10, false}, {128 << 10, false}, {1 << 20, false}, {128 << 10, true}} {
		c, a, b, third := trioWith(t, share.size)
		if share.older {
			b.forgetBlocks()
			third.forgetBlocks()
		}
		read := c.countDigests(nil)
		order := []*testHost{a, b, a, third, b}
		for i, to := range order[1:] {
			c.move(order[i], to, uint64(i+1))
			to.write("more\n")
			for _, h := range c.hosts {
				c.until("in sync", func() bool { return h == to || inSync(to, h)() })
			}
		}
		if read.Load() != 0 {
			t.Errorf("%+v: %d snapshots were read", share, read.Load())
		}
	}
}

// trioWith returns a share with two copies, all with files of a record size.
func trioWith(t *testing.T, size int) (c *cluster, a, b, third *testHost) {
	c = newCluster(t, 3)
	a, b, third = c.hosts[0], c.hosts[1], c.hosts[2]
	a.lease.set(1)
	a.assign(a.active(1))
	a.start()
	c.until("active is writable", func() bool { return a.report().GetWritable() })
	a.overwriteWith(size)
	for _, h := range c.hosts[1:] {
		h.assign(h.secondary(1, a))
		h.start()
		c.until("in sync", inSync(a, h))
	}
	return c, a, b, third
}

func (h *testHost) overwriteWith(size int) {
	h.set(map[string]string{"recordsize": fmt.Sprint(size)})
	h.write("overwritten\n")
}

// isCalledGood reports whether the leader could call a copy in sync.
func (h *testHost) isCalledGood() bool {
	r := h.report()
	return r.GetReady() && r.GetObservedEpoch() == h.want.GetEpoch() && !compared.Distrusted(r.GetComparison())
}

func (h *testHost) isSpoiled() (spoiled bool) {
	for _, image := range h.mem.Images() {
		spoiled = spoiled || image.Name == h.dataset() && image.Spoiled
	}
	return spoiled
}

func TestRaisedRecordSizeSpoilsNoGoodCopy(t *testing.T) {
	for name, story := range map[string]struct {
		before, after int
		// forgets removes the marks, as if an earlier release had made the copies, or the promotion.
		forgetsCopies, forgetsPromotion bool
	}{
		"emptied":                    {before: 128 << 10, after: 1 << 20},
		"refused":                    {before: 16 << 10, after: 128 << 10},
		"copies of an older release": {before: 128 << 10, after: 1 << 20, forgetsCopies: true},
		"its promotion":              {before: 128 << 10, after: 1 << 20, forgetsPromotion: true},
	} {
		t.Run(name, func(t *testing.T) {
			c, a, b, third := trioWith(t, story.before)
			a.overwriteWith(story.after)
			c.until("in sync", func() bool { return inSync(a, b)() && inSync(a, third)() })
			if story.forgetsCopies {
				b.forgetBlocks()
			}
			if story.forgetsPromotion {
				a.gate = nil
				a.kill()
				a.start()
			}
			c.move(a, b, 1)
			if story.forgetsPromotion {
				c.until("in sync", inSync(b, a))
				a.kill()
				b.forgetBlocks()
				a.gate = &verify.Gate{}
				a.forgetBlocks()
			}
			b.write("after the promotion\n")
			c.until("the former owner is damaged", func() bool {
				if a.isSpoiled() && a.isCalledGood() && a.report().GetHeadGuid() == a.head() {
					t.Fatalf("it is spoiled, and reports %v", a.report())
				}
				return a.report().GetDamaged()
			})
			if found := a.report().GetComparison(); found.GetResult() != resultUnsafe {
				t.Errorf("found %v", found)
			}
			c.until("the copy with the same blocks is good", func() bool { return inSync(b, third)() && third.isCalledGood() })
		})
	}
}

// forgetBlocks restarts the agent without the mark.
func (h *testHost) forgetBlocks() {
	h.kill()
	h.c.must(h.mem.Inherit(h.c.t.Context(), h.dataset(), naming.MarkBlocks))
	h.start()
	h.c.until("it has looked", func() bool { return h.report().GetDatasetGuid() != 0 })
}

func TestDoubtThatCannotBeEndedNamesTheMend(t *testing.T) {
	c, a, b, _ := trioWith(t, 16<<10)
	a.overwriteWith(128 << 10)
	c.until("in sync", inSync(a, b))
	c.countDigests(func(*testHost) error { return zfs.ErrUnsupported })
	c.move(a, b, 1)
	b.write("refused\n")
	c.until("the cause is named", func() bool {
		e := a.report().GetError()
		return e.GetNeedsFullStream() && strings.Contains(e.GetMessage(), "recordsize") && strings.Contains(e.GetMessage(), "refuses")
	})
}

func TestComparisonHoldsNothingUp(t *testing.T) {
	for name, next := range map[string]func(c *cluster, a, b *testHost){
		"promotion": func(c *cluster, a, b *testHost) { c.move(a, b, 1) },
		"deletion": func(c *cluster, _, b *testHost) {
			b.assign(b.assignment(tarnv1.Role_ROLE_DELETING, 1))
			c.until("gone", func() bool { return b.report().GetGone() })
		},
		"shutdown": func(_ *cluster, _, b *testHost) { b.kill() },
	} {
		t.Run(name, func(t *testing.T) {
			c, a, b := pair(t)
			c.until("in sync", inSync(a, b))
			a.mem.SetDigestsEndless(true)
			b.change(func(as *tarnv1.Assignment) { as.VerifyOrderedAt = timestamppb.Now() })
			c.until("both read", func() bool { return a.gate.Reads(a.replica) != 0 && b.gate.Reads(b.replica) != 0 })
			read := a.gate.Reads(a.replica)
			if a.states(3 * pruneAfter); !a.holds(read) || !b.holds(read) {
				t.Error("retention has removed the snapshot that is being compared")
			}
			next(c, a, b)
			c.until("both have stopped", func() bool { return a.gate.Reads(a.replica) == 0 && b.gate.Reads(b.replica) == 0 })
			if found := b.report().GetComparison(); found != nil {
				t.Errorf("it has left %v", found)
			}
		})
	}
}

func TestFullPoolEndsAComparison(t *testing.T) {
	c, a, b := pair(t)
	c.until("the copy has begun", inSync(a, b)) // its first snapshot is spared for a minute
	a.states(2)
	c.until("in sync", inSync(a, b))
	a.mem.SetDigestsEndless(true)
	b.change(func(as *tarnv1.Assignment) { as.VerifyOrderedAt = timestamppb.Now() })
	c.until("the source reads", func() bool { return a.gate.Reads(a.replica) != 0 })
	read := a.gate.Reads(a.replica)
	a.states(3 * pruneAfter)
	c.until("its snapshot is given up", func() bool {
		for rank := retention.RankRecent; rank <= retention.RankAwaited; rank++ {
			a.worker.Shed(t.Context(), rank, "")
		}
		return a.lacks(read)
	})
	a.mem.SetDigestsEndless(false)
	if found := b.report().GetComparison(); found != nil {
		t.Errorf("it has left %v", found)
	}
}

func TestResultOutlastsAPromotionAndTheWayBack(t *testing.T) {
	c, a, b := pair(t)
	c.until("in sync", inSync(a, b))
	found := b.verified()
	c.move(a, b, 1)
	c.until("in sync", inSync(b, a))
	if last := b.report().GetComparison(); last != nil {
		t.Errorf("the owner reports %v", last)
	}
	c.move(b, a, 2)
	c.until("the period goes on", func() bool { return proto.Equal(b.report().GetComparison(), found) })
}

func TestChoiceOfTheSnapshotToCompare(t *testing.T) {
	var versions zfs.History
	for i, name := range []string{"tarn.1", "syncoid_1", "tarn.2", naming.UserPrefix + "id", "autosnap"} {
		versions = append(versions, zfs.Version{Kind: zfs.KindSnapshot, Name: name, GUID: zfs.GUID(i + 1), CreateTXG: uint64(i + 1), Creation: time.Now()})
	}
	for _, c := range []struct {
		how  *comparing
		want []zfs.GUID
	}{
		{&comparing{}, []zfs.GUID{4, 3, 1, 5, 2}},
		{&comparing{besideTool: true}, []zfs.GUID{5, 2, 4, 3, 1}},
		{&comparing{besideTool: true, bookmarked: 2}, []zfs.GUID{5, 4, 3}},
		{&comparing{goal: comparisonGoal{doubt: 3}}, []zfs.GUID{3, 4, 5}},
	} {
		if got := c.how.candidates(versions); !slices.Equal(got, c.want) {
			t.Errorf("got %v, want %v", got, c.want)
		}
	}
}

func TestOrderFindsWritesToTheCopy(t *testing.T) {
	c, a, b := pair(t)
	c.until("in sync", inSync(a, b))
	c.must(b.mem.Write(b.dataset(), "by hand\n", true))
	if found := b.verified(); found.GetResult() != resultEqual || len(b.report().GetDivergentCopies()) != 1 {
		t.Errorf("the writes are not put aside: %v", b.report())
	}
}
