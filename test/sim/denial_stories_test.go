package sim

import (
	"testing"
	"time"
)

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

func TestDenialWhileTheRightCannotBeSaved(t *testing.T) {
	replay(t, 1, cluster{Shape: threeNodes, Hosts: 2}, `
		0s share a s1 dr manual
		0s allow a 10.0.0.0/24
		0s calm
		0s freeze s1 rights
		0s deny 10.0.0.0/24
		3s isolate s1
		0s crash s1
		10s wait
	`)
}

func TestDenialWaitsForTheOwnerOfAShareThatIsBeingDeleted(t *testing.T) {
	replay(t, 1, cluster{Shape: oneServer, Hosts: 1}, `
		0s share a s1 dr manual
		0s allow a 10.0.0.0/24
		2s freeze s1
		3s delete-share a
		3s deny 10.0.0.0/24
		5s wait
	`)
}

func TestDenialWaitsForACopyThatADrainRemoves(t *testing.T) {
	replay(t, 1, cluster{Shape: threeNodes, Hosts: 3, FirstCopy: 5 * time.Second}, `
		0s share a s1 readable manual
		0s copy a s2
		0s allow a 10.0.0.0/24
		0s calm
		5s replace s2 s3
		4s isolate s2
		3s deny 10.0.0.0/24
		5s wait
	`)
}

func TestDenialWaitsForACopyThatIsBeingUnmanaged(t *testing.T) {
	replay(t, 1, cluster{Shape: threeNodes, Hosts: 2}, `
		0s share a s1 readable manual
		0s copy a s2
		0s allow a 10.0.0.0/24
		0s calm
		5s isolate s2
		0s unmanage-copy a s2
		1s deny 10.0.0.0/24
		5s wait
	`)
}

// The host has removed the export, and another tool's hold keeps it from destroying the dataset.
func TestDenialDoesNotWaitForADeletionThatIsStuck(t *testing.T) {
	replay(t, 1, cluster{Shape: oneServer, Hosts: 1}, `
		0s share a s1 dr manual
		0s allow a 10.0.0.0/24
		2s tool-snapshot s1
		2s tool-hold s1
		0s delete-share a
		10s deny 10.0.0.0/24
		10s expect-denied 10.0.0.0/24
	`)
}
