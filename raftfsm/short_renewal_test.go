package raftfsm_test

import (
	"testing"

	"google.golang.org/protobuf/proto"
	"pgregory.net/rapid"

	"tarn/controlplane/assignment"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/raftfsm"
)

// earlierGrant is a right that a host got, with the revision for its short renewals.
type earlierGrant struct {
	host     string
	share    *tarnv1.LeaseShare
	revision []byte
}

func grantsOf(v *raftfsm.View) (all []earlierGrant) {
	for r := range v.Replicas() {
		share, _ := v.Share(r.GetShareId())
		asked := []*tarnv1.LeaseShare{{ShareId: share.GetId(), ReplicaId: r.GetId(), Epoch: share.GetFencing().GetEpoch()}}
		if granted, _ := assignment.Entitled(v, r.GetHostId(), asked); len(granted) > 0 {
			all = append(all, earlierGrant{r.GetHostId(), granted[0], assignment.Revision(v, r.GetHostId(), granted)})
		}
	}
	return all
}

// After any command, the short check grants only what the full one grants. The second log has parted from the first, as
// after a takeover, and has other entries at the same indexes.
func TestShortRenewalAgreesWithTheFullOne(t *testing.T) {
	short, ended := 0, 0
	rapid.Check(t, func(t *rapid.T) {
		var earlier []earlierGrant
		for range 2 {
			machine, command := raftfsm.Chaos(t)
			for range rapid.IntRange(1, 25).Draw(t, "steps") {
				earlier = append(earlier, grantsOf(machine.View())...)
				command()
				for _, g := range earlier {
					full, _ := assignment.Entitled(machine.View(), g.host, []*tarnv1.LeaseShare{g.share})
					same := len(full) == 1 && proto.Equal(full[0], g.share)
					switch unchanged := assignment.Unchanged(machine.View(), g.host, g.revision); {
					case unchanged && !same:
						t.Fatalf("a short renewal grants %v to %s, and a full one %v", g.share, g.host, full)
					case unchanged:
						short++
					case !same:
						ended++
					}
				}
			}
		}
	})
	if !testing.Short() && (short == 0 || ended == 0) {
		t.Errorf("%d short renewals and %d ended rights: the test shows nothing", short, ended)
	}
}

func TestCheckpointChangesAssignmentsAndNoStamp(t *testing.T) {
	machine, checkpoint := raftfsm.Checkpoints(t)
	checkpoint(1)
	before := machine.View()
	checkpoint(2)
	for _, r := range before.ReplicasOfShare("rep") {
		revision, _ := before.HostRevision(r.GetHostId())
		shares, _ := machine.View().HostChanges(r.GetHostId(), revision)
		if !assignment.Unchanged(machine.View(), r.GetHostId(), before.HostStamp(r.GetHostId())) || len(shares) != 1 {
			t.Errorf("%s has to renew in full, or hears of %v", r.GetHostId(), shares)
		}
	}
}
