package testenv

import (
	"math/rand/v2"
	"os"
	"strconv"
	"testing"
	"time"
)

// Seed returns the seed for a test's own generators. It is RAPID_SEED, which make test and the suites set
// and the property tests read too, or else a new one.
func Seed() uint64 {
	if seed, err := strconv.ParseUint(os.Getenv("RAPID_SEED"), 10, 64); err == nil && seed != 0 {
		return seed
	}
	return max(rand.Uint64(), 1)
}

// Rand returns a generator with Seed, and logs how to get the same one again.
func Rand(t testing.TB) *rand.Rand {
	t.Helper()
	seed := Seed()
	t.Logf("RAPID_SEED=%d", seed)
	return rand.New(rand.NewPCG(seed, 0))
}

// Timed reports whether limits on real time are checked. The suites set TARN_TIMED=1, since they have the
// machine to themselves. The result of make test and the gate must not depend on its speed.
func Timed() bool { return os.Getenv("TARN_TIMED") == "1" }

// Within fails a Timed test if more than limit has passed since began.
func Within(t testing.TB, began time.Time, limit time.Duration) {
	t.Helper()
	if took := time.Since(began); Timed() && took > limit {
		t.Errorf("took %s, more than %s", took, limit)
	}
}

// BrokenPromise is the attribute that Broken gives a test in the output of go test -json.
const BrokenPromise = "broken-promise"

// Broken fails a test that has seen lost data or a possible second writer. The gate never runs such a test
// again, because a pass would prove nothing. Like Errorf, Broken lets the test go on.
func Broken(t testing.TB, format string, args ...any) {
	t.Helper()
	t.Attr(BrokenPromise, "true")
	t.Errorf(format, args...)
}

// Promised runs a check or a wait whose failure means the same as Broken.
func Promised(t testing.TB, check func()) {
	t.Helper()
	failedBefore := t.Failed()
	defer func() { // also after Fatal
		if t.Failed() && !failedBefore {
			t.Attr(BrokenPromise, "true")
		}
	}()
	check()
}
