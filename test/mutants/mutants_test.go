package mutants

import (
	"bytes"
	"cmp"
	"crypto/sha256"
	"flag"
	"fmt"
	"runtime"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"golang.org/x/sync/errgroup"

	"tarn/internal/testenv"
)

// deciding are the files that decide on writers, exports, destruction, the choice of a copy and losses.
const deciding = `
	agent/lease/*.go agent/rights/*.go
	agent/replicate/demote.go agent/replicate/emptyfork.go agent/replicate/removalcheck.go agent/replicate/roles.go
	agent/replicate/step.go agent/replicate/unsent.go
	agent/retention/decide.go agent/retention/destroy.go agent/retention/reason.go agent/retention/shed.go
	controlplane/assignment/lease.go controlplane/assignment/pledges.go controlplane/assignment/proof.go
	controlplane/discard/epochs.go
	controlplane/reconcile/failover.go controlplane/reconcile/flaws.go controlplane/reconcile/force.go
	controlplane/reconcile/isolation.go controlplane/reconcile/losses.go controlplane/reconcile/pledges.go
	controlplane/reconcile/promote.go controlplane/reconcile/proof.go controlplane/reconcile/removal.go
	raftfsm/isolation.go raftfsm/losses.go raftfsm/pledging.go raftfsm/removal.go raftfsm/verb_activate.go
	raftfsm/verb_promote.go raftfsm/verb_purge.go raftfsm/verb_retire.go`

// leastCaught is the percentage of the mutants that the tests have to catch.
const leastCaught = 85

var (
	count = flag.Int("mutants", 0, "how many mutants to draw; RAPID_SEED chooses their order")
	after = flag.Int("after", 0, "how many mutants of that order to leave out first")
	files = flag.String("files", deciding, "patterns of the files to mutate")
	tests = flag.String("tests", "./agent/... ./controlplane/... ./raftfsm/... ./test/model/... ./test/sim", "the packages whose tests run")
	names = flag.String("names", "^(Test|Fuzz|Example)", "a regular expression for the names of those tests")
)

func TestMutants(t *testing.T) {
	if *count <= 0 {
		t.Skip("it takes hours: make suite-mutants")
	}
	b := newBuild(t, strings.Fields(*files))
	drawn := draw(b.mutants)
	if len(drawn) == 0 {
		t.Fatalf("there are only %d mutants", len(b.mutants))
	}
	hitBy := b.measureAll(b.compile(strings.Fields(*tests)))
	var caught atomic.Int64
	b.each(len(drawn), func(i int) error {
		m, hitting := drawn[i], hitBy[drawn[i].id]
		if by := slices.IndexFunc(hitting, func(test test) bool { return test.catches(t.Context(), m) }); by >= 0 {
			caught.Add(1)
			t.Logf("caught by %s: %s", hitting[by], m)
		} else {
			t.Logf("SURVIVED the %d tests that it changes: %s", len(hitting), m)
		}
		return nil
	})
	t.Logf("%d of %d mutants are caught; the files have %d", caught.Load(), len(drawn), len(b.mutants))
	if 100*int(caught.Load()) < leastCaught*len(drawn) {
		t.Errorf("less than %d %% are caught: add the test that needs each surviving term, or delete the term", leastCaught)
	}
}

// draw returns the mutants that the flags ask for. Changes of the code leave the order of the others as it is.
func draw(all []mutant) []mutant {
	rank := func(m mutant) []byte {
		sum := sha256.Sum256(fmt.Append(nil, testenv.Seed(), m.file, m.name()))
		return sum[:]
	}
	all = slices.SortedStableFunc(slices.Values(all), func(a, b mutant) int { return bytes.Compare(rank(a), rank(b)) })
	return all[min(*after, len(all)):min(*after+*count, len(all))]
}

// measureAll returns, by the number of a mutant, the tests in which it changes a value, the quickest first.
func (b *build) measureAll(all []test) map[int][]test {
	b.t.Logf("running %d tests without a mutant", len(all))
	var mu sync.Mutex
	hitBy := map[int][]test{}
	b.each(len(all), func(i int) error {
		ids, err := b.measure(&all[i])
		mu.Lock()
		defer mu.Unlock()
		for _, id := range ids {
			hitBy[id] = append(hitBy[id], all[i])
		}
		return err
	})
	for _, hitting := range hitBy {
		slices.SortFunc(hitting, func(a, b test) int { return cmp.Compare(a.took, b.took) })
	}
	return hitBy
}

// each calls do with the numbers below n, once on each processor at a time.
func (b *build) each(n int, do func(i int) error) {
	var g errgroup.Group
	g.SetLimit(runtime.GOMAXPROCS(0))
	for i := range n {
		g.Go(func() error { return do(i) })
	}
	b.must(g.Wait())
}
