package sim

import (
	"testing"
	"time"
)

// These schedules have shown faults. Each is the shortest that showed its fault.

func TestRemovedHostBootsWithAnEndedCertificate(t *testing.T) {
	replay(t, 1, cluster{Shape: threeNodes, Hosts: 2, Offsite: true}, `
		0s share a s1 readable manual
		0s copy a box
		0s calm
		5s off s1
		15s recover a s2
		20s remove s1
		0s holidays
		70s boot s1
		50s off s1
		0s cut s1 n1 n2 n3
		0s boot s1
		30s await
	`)
}

func TestAttestedOwnerBootsAlone(t *testing.T) {
	replay(t, 1, cluster{Shape: threeNodes, Hosts: 2, FirstCopy: 5 * time.Second}, `
		0s share a s1 readable manual
		2s copy a s2
		1s cut s1 n1 n2 n3
		15s off s1
		5s fail-over s1
		5s boot s1
		20s await
	`)
}

func TestDeniedClientDoesNotReadFromACopyThatBoots(t *testing.T) {
	replay(t, 1, cluster{Shape: threeNodes, Hosts: 2}, `
		0s share a s1 readable manual
		0s allow a 10.0.0.0/24
		0s copy a s2
		5s off s2
		15s remove s2
		0s deny 10.0.0.0/24
		5s cut s2 n1 n2 n3
		0s boot s2
		5s await
	`)
}

func TestDenialOutlastsAPowerCutAtOnce(t *testing.T) {
	replay(t, 1, cluster{Shape: threeNodes, Hosts: 2}, `
		0s share a s1 readable manual
		0s allow a 10.0.0.0/24
		0s copy a s2
		5s allow a 10.0.1.0/24
		50ms deny 10.0.0.0/24
		300ms cut s2 n1 n2 n3
		0s crash s2
		10s await
	`)
}

func TestCopyThatRestartsStillTakesOver(t *testing.T) {
	replay(t, 1, cluster{Shape: threeNodes, Hosts: 2}, `
		0s share a s1 readable auto
		0s copy a s2
		0s calm
		5s off s1 s2
		60s boot s2
	`)
}

func TestFormerOwnerTakesOverBeforeItHasFollowed(t *testing.T) {
	replay(t, 1, cluster{Shape: threeNodes, Hosts: 2}, `
		0s share a s1 readable manual
		0s copy a s2
		0s calm
		1s off s1
		0s fail-over s1
		20s off s2
		0s boot s1
		20s fail-over s2
		10s await
	`)
}

func TestOffsiteCopyFollowsAfterOppositeTakeovers(t *testing.T) {
	replay(t, 1, cluster{Shape: twoServers, Hosts: 2, Offsite: true}, `
		0s share a s2 dr manual
		0s copy a box
		0s copy a s1
		0s calm
		15s off s2
		0s take-over s1
		70s off s1
		0s boot s2
		5s take-over s2
		0s remove s1
	`)
}

func TestServerReturnsTooOldAfterATakeover(t *testing.T) {
	replay(t, 1, cluster{Shape: twoServers, Hosts: 2, OldNode: "s1"}, `
		0s share a s1 readable manual
		0s copy a s2
		5s off s1
		0s take-over s2
		10s boot s1
		30s await
	`)
}

func TestDeletedFormerOwnerKeepsWritesThatItCouldNotCompare(t *testing.T) {
	replay(t, 1, cluster{Shape: threeNodes, Hosts: 2}, `
		0s share a s2 dr manual
		0s copy a s1
		0s calm
		7s off s2
		0s cut s2 s1
		40s fail-over s2
		6s boot
		30s delete-copy a s2
		10s await
	`)
}

func TestSourceOfARecoveryIsNotDeleted(t *testing.T) {
	replay(t, 1, cluster{Shape: threeNodes, Hosts: 2, Offsite: true}, `
		0s share a s1 dr manual
		0s copy a box
		0s calm
		5s off s1
		0s cut s2 box
		30s recover a s2
		2s delete-copy a box
	`)
}

func TestFormerOwnerDeletedByForceKeepsItsUnsentSnapshots(t *testing.T) {
	replay(t, 1, cluster{Shape: threeNodes, Hosts: 2}, `
		0s share a s2 dr manual
		0s copy a s1
		0s calm
		7s cut s2 s1
		5s pause-writes a
		30s off s2
		40s fail-over s2
		6s boot
		30s off s2
		15s delete-copy a s2
	`)
}

func TestDeletedOwnerOfAVoidedEpochKeepsItsWrites(t *testing.T) {
	replay(t, 1, cluster{Shape: twoServers, Hosts: 2}, `
		0s share a s1 dr manual
		0s copy a s2
		0s calm
		10s off s1
		13s take-over s2
		30s pause-writes a
		60s off s2
		0s boot s1
		30s take-over s1
		30s stop s1
		30s boot s2
		90s delete-copy a s2
	`)
}

func TestDeletedOwnerOfAVoidedEpochThatWasOff(t *testing.T) {
	replay(t, 1, cluster{Shape: twoServers, Hosts: 2}, `
		0s share a s2 dr manual
		0s copy a s1
		0s calm
		5s off s2
		1s take-over s1
		10s off s1
		0s boot s2
		1s take-over s2
		20s delete-copy a s1
	`)
}

func TestFailoverThatLosesItsTargetTakesAnotherCopy(t *testing.T) {
	for _, lost := range []string{"s2", "s3"} {
		replay(t, 1, cluster{Shape: threeNodes, Hosts: 3}, `
			0s share a s1 dr auto
			0s copy a s2
			0s copy a s3
			0s calm
			5s off s1
			12s cut `+lost+` n1 n2 n3
		`)
	}
}

func TestDenialWaitsForACopyThatIsCutOffInItsFirstTransfer(t *testing.T) {
	replay(t, 1, cluster{Shape: threeNodes, Hosts: 2, FirstCopy: 5 * time.Second}, `
		0s share a s1 readable manual
		0s allow a 10.0.0.0/24
		0s copy a s2
		1s cut s2 n1 n2 n3
		0s deny 10.0.0.0/24
		10s await
	`)
}

func TestAgentLeavesANodeThatIsCutOffFromTheOthers(t *testing.T) {
	replay(t, 1, cluster{Shape: threeNodes, Hosts: 2}, `
		0s share a s1 dr manual
		0s copy a s2
		0s calm
		0s cut n1 n2 n3
		10s promote a s2
		100s await
	`)
}
