package sim

import (
	"testing"
	"time"
)

// These stories reach moments that random schedules seldom do.

func TestOwnerNeedsThePledgeOfEachCopy(t *testing.T) {
	replay(t, 1, cluster{Shape: threeNodes, Hosts: 3}, `
		0s share a s1 readable manual
		0s copy a s2
		0s copy a s3
		0s calm
		0s cut s1 n1 n2 n3 s2
		0s cut s3 n1 n2 n3
		15s force a s2
		60s await
	`)
}

func TestNewCopyIsNotBoundYet(t *testing.T) {
	replay(t, 1, cluster{Shape: threeNodes, Hosts: 2, FirstCopy: 5 * time.Second}, `
		0s share a s1 readable manual
		0s calm
		0s copy a s2
		3s cut s1 n1 n2 n3
		5s cut s1 s2
		20s force a s2
		60s await
	`)
}

func TestDenialWaitsForACopyThatIsCutOff(t *testing.T) {
	replay(t, 1, cluster{Shape: threeNodes, Hosts: 2}, `
		0s share a s1 readable manual
		0s allow a 10.0.0.0/24
		0s copy a s2
		0s calm
		0s cut s2 n1 n2 n3
		0s deny 10.0.0.0/24
		60s await
	`)
}

func TestAutomaticFailoverGoesByTheStalestMember(t *testing.T) {
	replay(t, 1, cluster{Shape: threeNodes, Hosts: 2}, `
		0s tree a s1 s2 auto
		0s calm
		0s no-instant a
		0s slow-member a/m 300s
		120s off s1
		60s await
	`)
}

func TestForkWithWritesEndsInAnEmptySnapshot(t *testing.T) {
	replay(t, 1, cluster{Shape: threeNodes, Hosts: 2}, `
		0s share a s1 readable manual
		0s copy a s2
		0s calm
		0s cut s1 s2
		10s pause-writes a
		10s isolate s1
		30s fail-over s1
		20s tool-snapshot s1
		5s mend-links
		60s wait
	`)
}

func TestShorterPolicyWaitsForTheHoldTime(t *testing.T) {
	replay(t, 1, cluster{Shape: threeNodes, Hosts: 2, Offsite: true, ShortHold: true}, `
		0s share a s1 readable manual
		0s copy a box
		0s calm
		300s keep-copy a box 1m:20s now
		120s wait
	`)
}

func TestDeletedOldStateWaitsForTheHoldTime(t *testing.T) {
	replay(t, 1, cluster{Shape: threeNodes, Hosts: 2, Offsite: true, ShortHold: true}, `
		0s share a s1 readable manual
		0s copy a box
		0s calm
		0s keep-copy a box 1m:20s now
		112s keep-state a k 10s
		200s drop-snapshot a k
		120s wait
	`)
}

func TestCleanStopEndsWithTheNextAgent(t *testing.T) {
	replay(t, 1, cluster{Shape: threeNodes, Hosts: 2}, `
		0s share a s1 readable manual
		0s copy a s2
		0s calm
		10s stop s1
		5s cut s1 s2
		0s boot s1
		60s off s1
		15s fail-over s1
		30s await
	`)
}

func TestFailoverTakesTheFreshestCopy(t *testing.T) {
	replay(t, 1, cluster{Shape: threeNodes, Hosts: 3}, `
		0s share a s1 readable manual
		0s copy a s2
		0s copy a s3
		0s calm
		0s cut s3 s1
		120s off s1
		15s fail-over s1
		30s await
	`)
}

func TestClientThatIsLimitedToReadingStopsWriting(t *testing.T) {
	replay(t, 1, cluster{Shape: threeNodes, Hosts: 2}, `
		0s share a s1 readable manual
		0s allow a 10.0.0.0/24
		0s copy a s2
		0s calm
		0s read-only 10.0.0.0/24
		20s promote a s2
		10s await
	`)
}
