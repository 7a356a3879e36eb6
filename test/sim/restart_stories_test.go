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
	replay(t, 9001036, cluster{Shape: threeNodes, Hosts: 4, Offsite: true, ShortCertificates: true, FirstCopy: 20 * time.Second}, `
		0s share a s1 dr manual
		0s allow a 172.16.97.0/24
		0s copy a s3
		0s copy a s4
		0s copy a box
		0s calm
		2.07s pause-writes a
		1.63s promote a s4
		1m36.83s wait
		33.6s lag s1
		13.93s tool-snapshot s4
		4.98s off s4
		10.12s force a s3
		6s boot
		6.13s delete-copy a s4
		1.73s recover-at a box 0s
		30ms off-leader
		430ms crash s1
		30ms recover-at a box 40s
		890ms tool-receive s3
	`)
}

func TestReportIsHeldUpInACutNetworkBeforeAFailover(t *testing.T) {
	replay(t, 9000197, cluster{Shape: threeNodes, Hosts: 2, Disk: true, FirstCopy: 5 * time.Second}, `
		0s share a s2 dr manual
		0s on-isolation a stop
		0s allow a 172.16.97.0/24
		0s copy a s1
		0s share b s1 readable auto
		0s allow b 172.16.98.0/24
		0s copy b s2
		0s copy b s1#disk
		0s calm
		26.04s delete-share a
		190ms off n2
		1.76s crash s2
		1.5s off s1
		17.81s boot
		35.13s crash s1
		2.27s crash s2
		70ms fail-over s2
		1.85s mount s2 rw
		2.91s tear s2
		6.63s unplug
		27.04s isolate s1
		2.24s cut s2 n1
		14.49s crash s2
	`)
}

// After the boot, the copy on s1 follows the former owner beside it, and measures hardly any lag.
func TestFailoverToACopyThatFollowsAFormerOwner(t *testing.T) {
	replay(t, 33000422, cluster{Shape: withWitness, Hosts: 2, Disk: true, LongLeases: true, ShortCertificates: true, Latency: 2 * time.Millisecond}, `
		0s share a s1 dr manual
		0s copy a s2
		0s copy a s1#disk
		2s promote a s1#disk
		117s off s1
		0s fail-over s1
		19s off s2
		0s boot s1
		11s fail-over s2
	`)
}
