package sim

import (
	"testing"
	"time"
)

func TestOwnerRestartsAloneDuringAFirstStream(t *testing.T) {
	replay(t, 1, cluster{Shape: threeNodes, Hosts: 2, FirstCopy: 20 * time.Second}, `
		0s share a s1 dr manual
		0s copy a s2
		2s isolate s1
		1s crash s1
		100s mend-links
	`)
}

func TestCopyForksWhileItIsRecoveredFrom(t *testing.T) {
	replay(t, 1, cluster{Shape: threeNodes, Hosts: 2, Offsite: true, FirstCopy: 20 * time.Second}, `
		0s share a s1 dr manual
		0s copy a box
		0s calm
		30s recover-at a box 20s
		1s revert a 8s
		60s wait
	`)
}

// The owner has renewed in the short form through several checkpoints. That must end with the promotion.
func TestShortRenewalsEndWithAForcedPromotion(t *testing.T) {
	replay(t, 1, cluster{Shape: threeNodes, Hosts: 2}, `
		0s share a s1 dr manual
		0s on-isolation a stop
		0s copy a s2
		0s calm
		150s force a s2
		60s wait
	`)
}

func TestCopyDropsAnEmptyForkWhileItIsRecoveredFrom(t *testing.T) {
	replay(t, 1, cluster{Shape: threeNodes, Hosts: 3, Offsite: true, FirstCopy: 20 * time.Second}, `
		0s share a s2 dr manual
		0s copy a s3
		0s copy a box
		0s calm
		2s pause-writes a
		100s cut s2 s3
		10s tool-snapshot s2
		10s off s2
		10s force a s3
		2s recover-at a box 0s
		1s resume-writes
		60s wait
	`)
}
