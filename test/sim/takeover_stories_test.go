package sim

import "testing"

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
