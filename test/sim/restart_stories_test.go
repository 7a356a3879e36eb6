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
