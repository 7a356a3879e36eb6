package sim

import (
	"testing"
	"time"
)

func TestLocalCopyHasFollowedTheDiscardedLog(t *testing.T) {
	replay(t, 1, cluster{Shape: twoServers, Hosts: 2, Disk: true}, `
		0s share a s1 readable manual
		0s copy a s2
		0s copy a s1#disk
		0s calm
		0s promote a s2
		10s off s2
		5.3s take-over s1
		10s off s1
		0s boot s2
		5.3s take-over s2
		1s delete-copy a s1
		5s boot s1
	`)
}

func TestBothLogsReachOneEpochAndTheShareIsIdle(t *testing.T) {
	replay(t, 1, cluster{Shape: twoServers, Hosts: 2, Offsite: true}, `
		0s share a s1 readable manual
		0s copy a s2
		0s copy a box
		0s calm
		0s off s2
		5.3s take-over s1
		10s revert a 5s
		30s pause-writes a
		10s off s1
		0s boot s2
		5.3s take-over s2
		10s boot s1
	`)
}

func TestReplacedOwnerServesAgainUnderADiscardedTakeover(t *testing.T) {
	replay(t, 1, cluster{Shape: twoServers, Hosts: 2}, `
		0s share a s2 readable manual
		0s copy a s1
		0s calm
		0s off s2
		5.3s take-over s1
		5s acknowledge a
		5s off s1
		0s boot s2
		5.3s take-over s2
		10s off s2
		0s boot s1
		5.3s take-over s1
		10s boot s2
	`)
}

func TestDiscardedLogHasCompletedAForcedPromotion(t *testing.T) {
	replay(t, 9000386, cluster{Shape: twoServers, Hosts: 2, LongLeases: true, ShortCertificates: true, FirstCopy: 20 * time.Second}, `
		0s tree a s2 s1 auto
		0s allow a 172.16.97.0/24
		0s calm
		30.49s pause-writes a
		2.34s snapshot a u545720
		1m16.06s off s2
		10.51s take-over s1
		13.19s boot s2
		10.7s acknowledge a
		2.29s slow-member a/m 4s
		3s force a s2
		50ms slow-member a 4s
		3s off s1
		19.55s wait
		11.76s take-over s2
		3.5s zfs-rename a/m a/m/p
		18.93s off s2
		1.39s boot s1
		10.32s take-over s1
	`)
}

func TestDiscardedLogHasEndedARecovery(t *testing.T) {
	replay(t, 11001490, cluster{Shape: twoServers, Hosts: 2, Offsite: true, FirstCopy: 20 * time.Second}, `
		0s share a s2 readable manual
		0s copy a s1
		0s copy a box
		0s calm
		30s recover-at a box 5s
		4s off s2
		3s take-over s1
		20s off s1
		3s boot s2
		3.5s take-over s2
	`)
}

// The lost pool ends the share's standing right. s1 completes the failover alone, and the log of s2, in which it still runs, prevails.
func TestDiscardedLogHasCompletedTheFailoverOfALostPool(t *testing.T) {
	for name, steps := range map[string]struct{ first, alone, last string }{
		"the pool returns":    {"0s wait", "0s wait", "0s wait"},
		"the pool stays lost": {"0s wait", "0s wait", "0s boot s1 \n 30s force a s1 \n 60s wait"},
		"two epochs":          {"0s on-isolation a stop", "20s revert a 5s \n 20s wait", "0s wait"},
	} {
		t.Run(name, func(t *testing.T) {
			replay(t, 34000606, cluster{Shape: twoServers, Hosts: 2, LongLeases: true, FirstCopy: 5 * time.Second}, `
				0s share a s2 readable auto
				0s copy a s1
				`+steps.first+`
				2.99s snapshot a u
				0s lose-pool s2
				0s slow-unmounts s1
				190ms fail-over s2
				34.85s off s2
				0s take-over s1
				`+steps.alone+`
				9.85s off s1
				1.65s boot s2
				0s take-over s2
				`+steps.last)
		})
	}
}
