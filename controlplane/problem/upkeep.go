package problem

import (
	"fmt"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"tarn/internal/display"
	"tarn/internal/sysdisk"
	tarnv1 "tarn/proto/tarn/v1"
)

// NodeUpkeep describes the things of a control-plane node that end. Its pointers may be nil.
type NodeUpkeep struct {
	ID, Address   string
	AuthorityEnds *timestamppb.Timestamp
	Backup        *tarnv1.OverdueBackup
	Disk          *tarnv1.DiskTrouble
	KeystoneError string
	// Version is the node's release, and CommandVersion the newest that it can apply. Both are as last
	// heard, and zero if the node has never answered.
	Version        string
	CommandVersion uint32
}

// FindNode returns the entry of a node, or the zero value.
func FindNode(all []NodeUpkeep, id string) NodeUpkeep {
	for _, n := range all {
		if n.ID == id {
			return n
		}
	}
	return NodeUpkeep{}
}

// The authority's end is a warning from authorityWarning before it, and critical from authorityAlarm.
const (
	authorityWarning = 365 * 24 * time.Hour
	authorityAlarm   = 30 * 24 * time.Hour
)

func (t *tally) checkNodesUpkeep() {
	for _, n := range t.Nodes {
		t.checkNodeVersion(n)
		if left := n.AuthorityEnds.AsTime().Sub(t.now); n.AuthorityEnds != nil && left < authorityWarning {
			f := finding{kind: tarnv1.ProblemKind_PROBLEM_KIND_AUTHORITY_ENDS, about: aboutNode(n.ID, n.Address), command: "tarn pki renew"}
			if left < authorityAlarm {
				f.kind = tarnv1.ProblemKind_PROBLEM_KIND_CERTIFICATE_ENDS
			}
			t.addProblem(f, "the certificate authority of the node at %s ends on %s: every certificate ends with it. Run `tarn pki renew` and `systemctl restart tarn-controlplane` there.",
				n.Address, n.AuthorityEnds.AsTime().Format(time.DateOnly))
		}
		t.checkDisk(n.Disk, aboutNode(n.ID, n.Address), "the node at "+n.Address)
		if n.KeystoneError != "" {
			f := finding{kind: tarnv1.ProblemKind_PROBLEM_KIND_KEYSTONE_UNREACHABLE, about: aboutNode(n.ID, n.Address), command: "journalctl -u tarn-controlplane"}
			t.addProblem(f, "the node at %s refuses the users of Keystone: %s. Start Keystone, or correct [keystone] in controlplane.toml; `%s` there has the refusals.", n.Address, n.KeystoneError, f.command)
		}
		if n.Backup != nil {
			f := finding{kind: tarnv1.ProblemKind_PROBLEM_KIND_BACKUP_OVERDUE, about: aboutNode(n.ID, n.Address), since: n.Backup.GetSince(), command: "systemctl start tarn-backup"}
			t.addProblem(f, "the node at %s has saved no control-plane backup since %s: its timer fails, or is off. Run `%s` there; `journalctl -u tarn-backup` has the cause.",
				n.Address, display.Stamp(f.since), f.command)
		}
	}
}

// checkDisk adds the problem of a machine's system disk. disk may be nil.
func (t *tally) checkDisk(disk *tarnv1.DiskTrouble, about *tarnv1.ProblemResource, machine string) {
	f := finding{kind: tarnv1.ProblemKind_PROBLEM_KIND_SYSTEM_DISK_LOW, about: about, command: sysdisk.Runbook}
	if sysdisk.Unwritable(disk) {
		f.kind = tarnv1.ProblemKind_PROBLEM_KIND_SYSTEM_DISK_FULL
	}
	if disk != nil {
		t.addProblem(f, "the records of %s are at risk: %s. See `%s`.", machine, sysdisk.Text(disk), f.command)
	}
}

// RejoinCommand returns the command that lets a host return without a valid certificate.
func RejoinCommand(h *tarnv1.Host) string { return "tarn setup --invite --returning " + h.GetName() }

// whyLockedOut says why starting the agent of a host that is down would not be enough, and returns the command for that.
// Both are empty if it would.
func (t *tally) whyLockedOut(h *tarnv1.Host) (why, command string) {
	end := h.GetCertificateEndsAt()
	if refused := t.Refused[h.GetId()]; refused != nil {
		return "its agent is refused, since " + ended(refused.GetRefused().GetReason()) + ". See `tarn runbook TarnHostRefused`", "tarn runbook TarnHostRefused"
	}
	if end == nil || t.now.Sub(end.AsTime()) <= t.RenewEnded {
		return "", ""
	}
	return fmt.Sprintf("its certificate ended at %s. Start it; unless it has a control-plane node, it then needs the command that `%s` prints", display.Stamp(end), RejoinCommand(h)), RejoinCommand(h)
}
