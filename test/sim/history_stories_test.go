package sim

import (
	"testing"
	"time"
)

// Random schedules need hundreds of seeds to reach these moments. Each story only gets there: the laws do the checking.

func TestCopyIsAwayWhileHistoryIsMade(t *testing.T) {
	for _, policy := range []string{defaultPolicy, "none"} {
		t.Run(policy, func(t *testing.T) {
			replay(t, 1, cluster{Shape: threeNodes, Hosts: 2}, `
				0s share a s1 readable manual
				0s keep a `+policy+` now
				0s allow a 10.0.0.0/24
				0s copy a s2
				0s calm
				0s off s2
				3s snapshot a early
				130s tear s2
				0s boot s2
				10s mend-disks
			`)
		})
	}
}

func TestDrainOfTheOnlyCopyWithSomeStates(t *testing.T) {
	for name, steps := range map[string]string{
		"longer policy":  "0s keep a none now \n 0s keep-copy a s2 9000h:20s now",
		"another tool's": "0s tool-timer s1",
	} {
		t.Run(name, func(t *testing.T) {
			replay(t, 1, cluster{Shape: threeNodes, Hosts: 3}, `
				0s share a s1 dr manual
				0s copy a s2
				`+steps+`
				130s drain s2
				40s wait
			`)
		})
	}
}

func TestSnapshotsAreKeptByName(t *testing.T) {
	replay(t, 1, cluster{Shape: oneServer, Hosts: 2}, `
		0s share a s1 dr manual
		0s keep a 5s:all,keep:autosnap_ later
		0s copy a s2
		5s tool-snapshot s1
		3s tool-snapshot s1
		3s tool-snapshot s1
		10s tool-prune s1
		80s keep a none later
		70s wait
	`)
}

func TestNamedSnapshotOutlastsAFailover(t *testing.T) {
	replay(t, 1, cluster{Shape: threeNodes, Hosts: 2}, `
		0s share a s1 dr manual
		0s keep a 5s:all,keep:autosnap_ now
		0s copy a s2
		0s calm
		0s pause-writes a
		20s tool-snapshot s1
		0s off s1
		30s fail-over s1
		20s boot s1
		40s tool-snapshot-stays s1
	`)
}

func TestOwnerIsLostWhileItsCopyIsFarBehind(t *testing.T) {
	for name, steps := range map[string]string{
		"automatic": "40s wait",
		"max_loss":  "15s force-within a s2 5s \n 20s wait",
		"plan":      "15s fail-over s1 \n 10s boot s1 \n 0s mend-links \n 20s purge a",
	} {
		t.Run(name, func(t *testing.T) {
			replay(t, 1, cluster{Shape: threeNodes, Hosts: 2}, `
				0s share a s1 dr auto
				0s copy a s2
				0s calm
				0s lag s2
				5s snapshot a unsent
				60s pause-writes a
				5s off s1
				`+steps)
		})
	}
}

func TestOffsiteHostIsToldToDestroy(t *testing.T) {
	replay(t, 1, cluster{Shape: oneServer, Hosts: 1, Offsite: true, ShortHold: true}, `
		0s share a s1 dr manual
		0s copy a box
		5s snapshot a old
		40s drop-snapshot a old
		0s keep-copy a box none now
		0s revert a 5s
		30s purge a
		0s recover-at a box 40s
		70s delete-copy a box
		20s wait
	`)
}

func TestPoolsFillUp(t *testing.T) {
	replay(t, 1, cluster{Shape: withWitness, Hosts: 2, Disk: true}, `
		0s share a s1 dr manual
		0s keep a 9000h:5s now
		0s copy a s1#disk
		0s copy a s2
		0s snapshot a kept
		40s unplug
		0s fill s2 4
		30s fill s1 4
		40s plug
	`)
}

func TestOwnerReachesOnlyItsCopy(t *testing.T) {
	replay(t, 1, cluster{Shape: threeNodes, Hosts: 2}, `
		0s share a s1 readable manual
		0s copy a s2
		0s calm
		0s cut s1 n1 n2 n3
		25s force a s2
		30s await
	`)
}

func TestOwnerThatCannotUnmountIsCutOff(t *testing.T) {
	replay(t, 1, cluster{Shape: threeNodes, Hosts: 2}, `
		0s share a s1 readable auto
		0s copy a s2
		0s calm
		0s busy s1
		0s slow-unmounts s1
		0s force a s2
		2s isolate s1
		30s await
	`)
}

func TestRevertDuringARevert(t *testing.T) {
	replay(t, 1, cluster{Shape: threeNodes, Hosts: 2}, `
		0s share a s1 readable manual
		0s copy a s2
		5s off s2
		40s revert a 10s
		0s revert a 1s
		2s await
	`)
}

func TestSecondTakeoverAfterADenial(t *testing.T) {
	replay(t, 1, cluster{Shape: twoServers, Hosts: 2}, `
		0s share a s2 dr manual
		0s allow a 10.0.0.0/24
		0s copy a s1
		0s calm
		5s off s2
		1s take-over s1
		10s deny 10.0.0.0/24
		10s snapshot a kept
		20s off s1
		0s boot s2
		5s take-over s2
		10s boot s1
	`)
}

func TestIdleShareFailsOver(t *testing.T) {
	replay(t, 1, cluster{Shape: withWitness, Hosts: 2}, `
		0s share a s1 dr manual
		0s copy a s2
		0s calm
		0s pause-writes a
		60s off s1
		10s fail-over s1
	`)
}

func TestFailoverBackToAnOwnerThatHasNotFollowed(t *testing.T) {
	replay(t, 1, cluster{Shape: threeNodes, Hosts: 3}, `
		0s share a s1 dr manual
		0s copy a s2
		0s copy a s3
		0s calm
		1s off s1 s3
		10s force a s2
		15s snapshot a lost
		5s off s2
		10s boot s1
		4s fail-over s2
	`)
}

func TestCopyLosesItsPool(t *testing.T) {
	replay(t, 1, cluster{Shape: twoServers, Hosts: 2}, `
		0s share a s1 dr manual
		0s copy a s2
		0s calm
		15s lose-pool s2
		40s wait
	`)
}

func TestBackupIsRolledBackByAnotherTool(t *testing.T) {
	replay(t, 1, cluster{Shape: twoServers, Hosts: 2, FirstCopy: 5 * time.Second}, `
		0s backup a s1 s2 manual
		0s calm
		0s tool-snapshot s1
		10s tool-receive s1
		10s zfs-destroy a/m/n
		0s off s1 s2
		0s boot s1
	`)
}

func TestTakeoverAfterACleanStop(t *testing.T) {
	for name, steps := range map[string]string{
		"shutdown":                "5s shut-down s1",
		"it serves again unheard": "5s stop s1 \n 3s cut s1 s2 \n 0s boot s1 \n 30s off s1",
	} {
		t.Run(name, func(t *testing.T) {
			replay(t, 1, cluster{Shape: twoServers, Hosts: 2}, `
				0s share a s1 readable manual
				0s copy a s2
				0s calm
				`+steps+`
				5s take-over s2
			`)
		})
	}
}

func TestCopyThatIsStartedAnewReportsNoOldLag(t *testing.T) {
	replay(t, 1, cluster{Shape: threeNodes, Hosts: 2}, `
		0s share a s1 dr auto
		0s copy a s2
		23s mount s2 rw
		150ms off s1
		23s wait
	`)
}

func TestRecoveryFromACopyThatAnotherToolHasSnapshotted(t *testing.T) {
	replay(t, 1, cluster{Shape: threeNodes, Hosts: 2, Offsite: true}, `
		0s share a s1 dr manual
		0s copy a box
		20s off s1
		20s tool-snapshot box
		5s recover a s2
	`)
}

func TestIdleCopyIsRolledBackByHand(t *testing.T) {
	replay(t, 1, cluster{Shape: twoServers, Hosts: 2}, `
		0s share a s1 dr manual
		0s copy a s2
		0s calm
		0s pause-writes a
		5s roll-back s2 10s
		370s wait
	`)
}

func TestSourceOfARecoveryIsUnmanaged(t *testing.T) {
	replay(t, 1, cluster{Shape: threeNodes, Hosts: 2, Offsite: true, FirstCopy: 5 * time.Second}, `
		0s share a s1 dr manual
		0s copy a box
		40s off s1
		1s recover a s2
		0s unmanage-copy a box
	`)
}

func TestLentSourceOfARecoveryIsUnmanaged(t *testing.T) {
	replay(t, 1, cluster{Shape: threeNodes, Hosts: 2, Offsite: true, FirstCopy: 5 * time.Second}, `
		0s share a s1 dr manual
		0s copy a box
		40s recover-at a box 5s
		1s unmanage-copy past box
	`)
}

func TestLentSourceOfARecoveryIsDeleted(t *testing.T) {
	replay(t, 1, cluster{Shape: threeNodes, Hosts: 2, Offsite: true, FirstCopy: 5 * time.Second}, `
		0s share a s1 dr manual
		0s copy a box
		40s recover-at a box 5s
		0s delete-copy past box
	`)
}

// The hold time ends while the new owner is off, so the off-site host destroys the copy before it is read.
func TestCopyThatARecoveryBorrowsIsDeleted(t *testing.T) {
	replay(t, 1, cluster{Shape: threeNodes, Hosts: 2, Offsite: true, ShortHold: true, FirstCopy: 5 * time.Second}, `
		0s share a s2 readable manual
		0s copy a box
		40s recover-at a box 5s
		0s off s1
		0s delete-copy a box
		2m wait
	`)
}

func TestMemberThatARecoveryBorrowsIsPurged(t *testing.T) {
	replay(t, 1, cluster{Shape: threeNodes, Hosts: 3, Offsite: true, ShortHold: true, FirstCopy: 5 * time.Second}, `
		0s tree a s2 s3 manual
		0s copy a box
		90s recover-at a box 5s
		0s off s1
		0s zfs-destroy a/m/n
		5m purge-orphans box
		3m boot s1
		3m wait
	`)
}

// Once the owner has shed the state of a boundary, the one before it looks like the state that the copy keeps.
func TestFullOwnerKeepsTheStatesThatItsCopyWillPrune(t *testing.T) {
	replay(t, 1, cluster{Shape: threeNodes, Hosts: 2}, `
		0s share a s1 readable manual
		0s copy a s2
		0s keep-copy a s1 9000h:5s now
		0s calm
		30s fill s1 4
		40s fill s2 4
		40s wait
	`)
}

func TestFormerOwnerBootsAloneAfterARecovery(t *testing.T) {
	replay(t, 1, cluster{Shape: threeNodes, Hosts: 2, Offsite: true}, `
		0s share a s1 dr manual
		0s copy a box
		40s off s1
		5s recover a s2
		30s isolate s1
		0s boot s1
		2m wait
	`)
}
