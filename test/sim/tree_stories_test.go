package sim

import (
	"testing"
	"time"
)

func TestParentIsRenamedDuringAFirstCopy(t *testing.T) {
	replay(t, 1, cluster{Shape: twoServers, Hosts: 2, FirstCopy: 20 * time.Second}, `
		0s tree a s1 s2 manual
		47s zfs-rename a/m a/o
	`)
}

func TestUnmanagedCopyOfATreeIsContinued(t *testing.T) {
	replay(t, 1, cluster{Shape: oneServer, Hosts: 2}, `
		0s tree a s1 s2 manual
		0s calm
		0s unmanage-copy a s2
		10s tree-again a s1 s2
	`)
}

func TestTreeIsForcedJustAfterAMemberWasDestroyed(t *testing.T) {
	replay(t, 1, cluster{Shape: withWitness, Hosts: 2}, `
		0s tree a s1 s2 manual
		0s calm
		0s zfs-destroy a/m/n
		5s force a s2
	`)
}

func TestTreeIsForcedDuringTheFirstCopyOfAMember(t *testing.T) {
	replay(t, 1, cluster{Shape: withWitness, Hosts: 2, FirstCopy: 5 * time.Second}, `
		0s tree a s1 s2 manual
		0s calm
		0s zfs-create a/p
		14s force a s2
	`)
}

func TestNewMemberHasTheNameOfOneThatWasLeftBehind(t *testing.T) {
	replay(t, 1, cluster{Shape: threeNodes, Hosts: 2, FirstCopy: 5 * time.Second}, `
		0s tree a s1 s2 manual
		0s calm
		0s zfs-create a/p
		0s cut s1 s2
		20s off s1
		20s force a s2
		10s zfs-create a/p
	`)
}

func TestMembersThatARecoveryFindsKeepTheRPOOfTheirGroup(t *testing.T) {
	replay(t, 1, cluster{Shape: twoServers, Hosts: 2, Offsite: true, FirstCopy: 20 * time.Second}, `
		0s tree a s2 box manual
		10s off s1
		13s take-over s2
		5s cut s2 s1
		0s boot s1
		2s off s2
		2s take-over s1
		37s recover a s1
	`)
}

func TestIdleRootOfADeletedFormerOwnerStaysWithItsMembers(t *testing.T) {
	replay(t, 1, cluster{Shape: threeNodes, Hosts: 2}, `
		0s tree a s2 s1 manual
		0s calm
		0s pause-writes a
		20s cut s2 s1
		7s off s2
		40s fail-over s2
		6s boot
		30s delete-copy a s2
	`)
}

func TestOwnerReturnsDuringATakeoverWithoutAMember(t *testing.T) {
	replay(t, 1, cluster{Shape: twoServers, Hosts: 2}, `
		0s tree a s1 s2 manual
		0s calm
		0s zfs-destroy a/m/n
		0s off s1 s2
		0s boot s2
		16s take-over s2
		0s boot s1
	`)
}

func TestTreeFailsOverToOneInstant(t *testing.T) {
	for name, steps := range map[string]string{
		"slow member":   "0s slow-member a/m/n 1m",
		"slow root":     "0s slow-member a 1m",
		"new member":    "0s zfs-create a/p \n 70s slow-member a/p 1m",
		"owner crashes": "0s slow-member a/m 1m \n 6s crash s1",
		"copy crashes":  "0s slow-member a/m 1m \n 6s crash s2",
		"promotions":    "0s promote a s2 \n 15s promote a s1 \n 15s slow-member a/m 1m",
	} {
		t.Run(name, func(t *testing.T) {
			replay(t, 1, cluster{Shape: withWitness, Hosts: 2}, `
				0s tree a s1 s2 manual
				0s calm
				25s calm
				`+steps+`
				15s off s1
				20s force a s2
				40s boot s1
			`)
		})
	}
}

func TestSlowMemberKeepsNoOtherOffTheCopy(t *testing.T) {
	replay(t, 1, cluster{Shape: oneServer, Hosts: 2}, `
		0s tree a s1 s2 manual
		0s calm
		25s slow-member a/m 3m
		2m expect-new-writes a/m/n s2
	`)
}

func TestNewMemberEndsNoAutomaticFailover(t *testing.T) {
	replay(t, 1, cluster{Shape: withWitness, Hosts: 2, FirstCopy: 90 * time.Second}, `
		0s tree a s1 s2 auto
		5m calm
		0s zfs-create a/p
		70s off s1
		90s expect-server a s2
		0s boot s1
	`)
}

func TestFirstTransferOfATreeGetsNoAutomaticFailover(t *testing.T) {
	replay(t, 1, cluster{Shape: withWitness, Hosts: 2, FirstCopy: 90 * time.Second}, `
		0s tree a s1 s2 auto
		130s off s1
		90s boot s1
		60s expect-server a s1
	`)
}

func TestPersonAsksForTheNewestStates(t *testing.T) {
	replay(t, 1, cluster{Shape: withWitness, Hosts: 2}, `
		0s tree a s1 s2 manual
		0s calm
		25s slow-member a/m 3m
		2m off s1
		15s force-newest a s2
		40s expect-server a s2
		0s expect-nothing-aside s2
	`)
}

func TestTreeOfAnOwnerThatWaitsIsMountedByAGuest(t *testing.T) {
	replay(t, 1, cluster{Shape: threeNodes, Hosts: 2}, `
		0s tree a s1 s2 manual
		0s calm
		0s off s1
		5s cut s1 n1 n2 n3
		0s boot s1
		0s mount s1 plain
		15s mount s1 plain
		70s mend-links
		0s await
	`)
}

func TestMountedCopyOfATreeFollowsARenameAndTakesOver(t *testing.T) {
	replay(t, 1, cluster{Shape: threeNodes, Hosts: 2}, `
		0s tree a s1 s2 manual
		0s calm
		0s mount s2 plain
		70s zfs-rename a/m a/o
		0s calm
		0s mount s2 plain
		70s promote a s2
		0s await
	`)
}

func TestNewDatasetBelowAClosedMemberIsClosed(t *testing.T) {
	replay(t, 1, cluster{Shape: oneServer, Hosts: 2}, `
		0s tree-with-closed-member a s1 s2 manual
		0s calm
		0s zfs-create a/m/p
	`)
}

func TestClosedMemberThatReturnsIsClosed(t *testing.T) {
	replay(t, 1, cluster{Shape: oneServer, Hosts: 2}, `
		0s tree-with-closed-member a s1 s2 manual
		0s calm
		0s zfs-exclude a/m on
		40s zfs-exclude a/m off
	`)
}

func TestMemberWithoutClientsStaysClosed(t *testing.T) {
	replay(t, 1, cluster{Shape: withWitness, Hosts: 2}, `
		0s tree-with-closed-member a s1 s2 manual
		0s calm
		0s promote a s2
		20s off s2
		20s force a s1
	`)
}

func TestTreeChangesAfterTheInstantOfItsCopy(t *testing.T) {
	for _, change := range []string{"zfs-destroy a/m/n", "zfs-rename a/m/n a/o"} {
		t.Run(change, func(t *testing.T) {
			replay(t, 1, cluster{Shape: withWitness, Hosts: 2}, `
				0s tree a s1 s2 manual
				0s calm
				25s slow-member a/m 5m
				10s `+change+`
				70s off s1
				10s force a s2
				20s wait
			`)
		})
	}
}

func TestMemberIsDestroyedDuringARevert(t *testing.T) {
	replay(t, 1, cluster{Shape: threeNodes, Hosts: 2}, `
		0s tree a s1 s2 manual
		0s calm
		0s slow-unmounts s1
		0s revert a 5s
		2s zfs-destroy a/m/n
	`)
}

// One of these moments is between the putting aside of a member and its clone.
func TestPowerFailsWhileAMemberIsReverted(t *testing.T) {
	for _, pause := range []string{"1090ms", "1140ms", "1190ms"} {
		replay(t, 1, cluster{Shape: twoServers, Hosts: 2}, `
			0s tree a s1 s2 manual
			0s allow a 10.0.0.0/24
			0s calm
			20s revert a 15s
			`+pause+` off s1
			1s boot s1
			80s wait
		`)
	}
}

func TestForcedPromotionJustAfterTheOwnerHasDied(t *testing.T) {
	replay(t, 2, cluster{Shape: threeNodes, Hosts: 2}, `
		0s tree a s1 s2 manual
		0s calm
		0s tear s2
		7s zfs-rename a/m a/n
		20s off s1
		1s force a s2
		20s wait
	`)
}

func TestMemberLeavesWhileARevertAsksTheHosts(t *testing.T) {
	replay(t, 1, cluster{Shape: withWitness, Hosts: 2}, `
		0s tree a s1 s2 manual
		0s calm
		10s zfs-destroy a/m
		10s isolate s2
		0s revert a 5s
	`)
}

func TestLossEndsAlthoughTheTreeHasGrownMeanwhile(t *testing.T) {
	replay(t, 1, cluster{Shape: threeNodes, Hosts: 2, FirstCopy: 5 * time.Second}, `
		0s tree a s1 s2 manual
		0s calm
		0s pause-writes a
		20s off s1
		20s force a s2
		5s zfs-create a/m/p
		40s boot s1
	`)
}

func TestMembersThatReturnGetTheGraceOfAShortenedPolicy(t *testing.T) {
	replay(t, 11002569, cluster{Shape: threeNodes, Hosts: 4, ShortCertificates: true, FirstCopy: 20 * time.Second}, `
		0s tree a s3 s2 manual
		0s allow a 172.16.97.0/24
		9.48s lag s2
		14.58s deny 172.16.97.0/24
		1m11.42s off s3
		3.59s force a s2
		6.68s boot s3
		12.54s wait
		56.95s wait
		8.33s keep-copy a s3 none later
		1m6s off s2
		5.86s fail-over s2
		8.33s wait
	`)
}

func TestTreeLosesItsMountsWhileItsExportWaitsForAMember(t *testing.T) {
	replay(t, 11002580, cluster{Shape: withWitness, Hosts: 2, FirstCopy: 5 * time.Second, Latency: 2 * time.Millisecond}, `
		0s tree a s2 s1 manual
		0s allow a 172.16.97.0/24
		0s calm
		400ms delete-copy a s1
		80ms revert a 0s
		1440ms cut s2 s1 n1
		45.6s lose-pool s2
	`)
}

// The member is put aside with its parent and comes back, and the group's instant gives it a lag before it has compared.
func TestLossOfAMemberThatIsPutAsideWithItsParent(t *testing.T) {
	replay(t, 18002204, cluster{Shape: withWitness, Hosts: 2, LongLeases: true, ShortCertificates: true, FirstCopy: 5 * time.Second}, `
		0s tree a s2 s1 manual
		2.95s fill s1 12
		300ms snapshot a kept
		86s pause-writes a
		126s off s2
		9.85s fail-over s2
		3.24s boot s2
		20s wait
	`)
}

// The members have no copy yet, so the recovery ends them.
func TestSnapshotIsAskedForBeforeARecovery(t *testing.T) {
	replay(t, 23001214, cluster{Shape: threeNodes, Hosts: 4, Offsite: true, FirstCopy: 5 * time.Second}, `
		0s tree a s1 box auto
		1.28s off s1
		3s snapshot a late
		200s recover a s2
		30s wait
	`)
}

func TestIdleTreeGetsAnInstantAfterTheLastUpgrade(t *testing.T) {
	replay(t, 1, cluster{Shape: threeNodes, Hosts: 2, OldNode: "n1"}, `
		0s tree a s1 s2 auto
		0s calm
		0s idle-with-rpo a 10s
		1m upgrade n1
	`)
}

// The members go back to the instant, and their former owner has not heard of the epoch that the cancellation began.
func TestLossOfAMemberStaysAfterACancelledFailover(t *testing.T) {
	replay(t, 1, cluster{Shape: threeNodes, Hosts: 2}, `
		0s tree a s2 s1 manual
		0s calm
		20s slow-member a 10s
		6s cut s2 n1 n2 n3 s1
		8s fail-over s2
		5s cancel a
		20s fail-over s2
		40s await
	`)
}
