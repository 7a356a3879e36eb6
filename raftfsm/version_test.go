package raftfsm

import (
	"bytes"
	"errors"
	"slices"
	"testing"

	"github.com/hashicorp/raft"
	"google.golang.org/protobuf/proto"

	raftv1 "tarn/proto/tarn/raft/v1"
	tarnv1 "tarn/proto/tarn/v1"
)

// versionOne are the verbs that nodes of command version 1 know.
var versionOne = []string{
	"put_share_type", "delete_share_type", "create_share", "update_share", "delete_share", "resize_share", "reset_share_status",
	"create_replica", "update_replica_metadata", "delete_replica", "promote_replica", "cancel_promotion", "resync_replica",
	"reset_replica_status", "reset_replica_state", "create_snapshot", "update_snapshot", "delete_snapshot", "reset_snapshot_status",
	"allow_access", "update_access", "deny_access", "put_quota", "reset_quota", "delete_message", "register_host",
	"set_host_admin_state", "remove_host", "put_join_token", "use_join_token", "transitions", "commit_demotion", "commit_seal",
	"commit_proof", "activate", "check_hash", "init_cluster",
}

// versionSix are those that the first release knew besides.
var versionSix = []string{
	"unmanage_replica", "unmanage_share", "unmanage_snapshot", "purge_divergent_copy", "put_user", "revoke_user",
	"dismiss_unknown_replica", "set_lease_wait",
}

// versionSeven are those that the second release knew besides.
var versionSeven = []string{
	"set_share_specs", "soft_delete_share", "restore_share", "revert_share", "begin_promotion", "acknowledge_loss",
	"purge_unknown_replica", "revoke_join_token", "create_lock", "update_lock", "delete_lock", "put_address_pool",
	"delete_address_pool", "put_share_network", "delete_share_network",
}

// versionEight are those that the third release knew besides.
var versionEight = []string{"set_replica_keep", "change_group", "add_receiver", "delete_receiver", "put_outbox"}

// TestEveryVerbHasItsVersion: whoever adds a verb gets the newest version for it, and
// whoever raises the version writes down here what the one before knew.
func TestEveryVerbHasItsVersion(t *testing.T) {
	cmd := &raftv1.Command{}
	verbs := cmd.ProtoReflect().Descriptor().Oneofs().ByName("verb").Fields()
	for i := range verbs.Len() {
		fd := verbs.Get(i)
		if fd.Name() == "set_command_version" {
			continue
		}
		c := &raftv1.Command{}
		c.ProtoReflect().Set(fd, c.ProtoReflect().NewField(fd))
		want := uint32(CommandVersion)
		if slices.Contains(versionOne, string(fd.Name())) {
			want = 1
		}
		if slices.Contains(versionSix, string(fd.Name())) {
			want = Version6
		}
		if slices.Contains(versionSeven, string(fd.Name())) {
			want = Version7
		}
		if slices.Contains(versionEight, string(fd.Name())) {
			want = Version8
		}
		if slices.Contains([]string{"end_host_shares", "set_replica_offsite", "begin_recovery", "end_recovery"}, string(fd.Name())) {
			want = Version9
		}
		if fd.Name() == "set_host_evacuated" {
			want = Version11
		}
		if slices.Contains([]string{"check_removal", "pin_snapshots", "queue_promotions"}, string(fd.Name())) {
			want = Version12
		}
		if got := VersionOf(c); got != want {
			t.Errorf("%s needs version %d, want %d", fd.Name(), got, want)
		}
	}
	for name, verb := range map[string]any{
		"purges":           &raftv1.Transitions{Purges: []*raftv1.PurgeTransition{{}}},
		"managed share":    &raftv1.CreateShare{Replica: &tarnv1.Replica{ManagedFrom: "tank/old"}},
		"managed snapshot": &raftv1.CreateSnapshot{Snapshot: &tarnv1.Snapshot{ManagedFrom: "daily"}},
		"raising":          &raftv1.SetCommandVersion{Version: Version6},
	} {
		if got := VersionOf(wrap(t, verb)); got != Version6 {
			t.Errorf("%s: version %d, want 6", name, got)
		}
	}
	for name, verb := range map[string]any{
		"clone of a state":    &raftv1.CreateShare{Share: &tarnv1.Share{Origin: &tarnv1.ShareOrigin{}}},
		"own policy":          &raftv1.CreateReplica{Replica: &tarnv1.Replica{Keep: "none"}},
		"no history":          &raftv1.CreateReplica{Replica: &tarnv1.Replica{NoHistory: true}},
		"snapshot of a state": &raftv1.CreateSnapshot{Snapshot: &tarnv1.Snapshot{FromHistory: true, ManagedFrom: "daily"}},
		"revert to a state":   &raftv1.RevertShare{Guid: 1},
	} {
		if got := VersionOf(wrap(t, verb)); got != Version8 {
			t.Errorf("%s: version %d, want 8", name, got)
		}
	}
	for name, verb := range map[string]any{
		"off-site host":       &raftv1.RegisterHost{Host: &tarnv1.Host{Offsite: true}},
		"off-site replica":    &raftv1.CreateReplica{Replica: &tarnv1.Replica{Offsite: &tarnv1.Offsite{}, Keep: "none"}},
		"off-site invitation": &raftv1.PutJoinToken{Token: &raftv1.JoinToken{Role: "offsite"}},
		"address of a group":  &raftv1.CreateShare{Share: &tarnv1.Share{Tree: &tarnv1.Tree{}, ExtraSpecs: map[string]string{"tarn:address_pool": "front"}}},
	} {
		if got := VersionOf(wrap(t, verb)); got != Version9 {
			t.Errorf("%s: version %d, want 9", name, got)
		}
	}
	weeks := map[string]string{"tarn:keep": "4w:1d"}
	for name, verb := range map[string]any{
		"weeks of a share":    &raftv1.CreateShare{Share: &tarnv1.Share{ExtraSpecs: weeks}},
		"weeks from now on":   &raftv1.SetShareSpecs{Promise: &tarnv1.Share{ExtraSpecs: weeks}},
		"weeks of a type":     &raftv1.PutShareType{ShareType: &tarnv1.ShareType{ExtraSpecs: weeks}},
		"months of a replica": &raftv1.CreateReplica{Replica: &tarnv1.Replica{Keep: "6mo:1d"}},
		"a whole history":     &raftv1.BeginRecovery{WholeHistory: true},
		"an orphan's id":      &raftv1.ChangeGroup{Copies: []*raftv1.MemberCopy{{ReplicaId: "r"}}},
		"a removed snapshot":  &raftv1.Transitions{Replicas: []*raftv1.ReplicaTransition{{RemovedSnapshotIds: []string{"s"}}}},
		"30 days after 7":     &raftv1.SetReplicaKeep{Keep: "28d:7d,360d:30d"},
	} {
		if got := VersionOf(wrap(t, verb)); got != Version10 {
			t.Errorf("%s: version %d, want 10", name, got)
		}
	}
}

func TestPlacementNeedsVersion11(t *testing.T) {
	repair := map[string]string{"tarn:repair_after": "never"}
	for name, verb := range map[string]any{
		"spare":             &raftv1.CreateReplica{Replica: &tarnv1.Replica{SpareFor: "r"}},
		"move":              &raftv1.CreateReplica{Replica: &tarnv1.Replica{MovesFrom: "r"}},
		"shared zone":       &raftv1.CreateReplica{Replica: &tarnv1.Replica{WantedZones: 2}},
		"heir of a home":    &raftv1.CreateReplica{Replica: &tarnv1.Replica{DisplacedInEpoch: 1}},
		"repair of a share": &raftv1.CreateShare{Share: &tarnv1.Share{ExtraSpecs: repair}},
		"repair from now":   &raftv1.SetShareSpecs{Promise: &tarnv1.Share{ExtraSpecs: repair}},
		"repair of a type":  &raftv1.PutShareType{ShareType: &tarnv1.ShareType{ExtraSpecs: repair}},
		"no loss":           &raftv1.Transitions{Shares: []*raftv1.ShareTransition{{VoidLossEpoch: 2}}},
	} {
		if got := VersionOf(wrap(t, verb)); got != Version11 {
			t.Errorf("%s: version %d, want 11", name, got)
		}
	}
}

func TestVersionRisesAndStays(t *testing.T) {
	n := newNode(t)
	n.do(&raftv1.InitCluster{ClusterId: "c"})
	if got := n.f.View().CommandVersion(); got != 1 {
		t.Fatalf("a new log is at %d", got)
	}
	n.do(&raftv1.SetCommandVersion{Version: 2})
	n.do(&raftv1.SetCommandVersion{Version: 1})
	if got := n.f.View().CommandVersion(); got != 2 {
		t.Errorf("it fell to %d", got)
	}
	if got := restored(t, dump(t, n.f.View())).View().CommandVersion(); got != 2 {
		t.Errorf("restored at %d", got)
	}
	res := n.try(&raftv1.SetCommandVersion{Version: CommandVersion + 1})
	if res.Err == nil || !errors.Is(n.f.Halted(), ErrNewer) {
		t.Errorf("raised beyond what this node knows: %+v, halted %v", res, n.f.Halted())
	}
}

// TestGuardsWaitForTheirVersion: what nodes of version 1 let pass, a newer one lets pass
// in their company.
func TestGuardsWaitForTheirVersion(t *testing.T) {
	n := world(t)
	n.replicated("s", "readable")
	n.snapshot("s", "early")
	n.snapshot("s", "late")
	n.arrives("early", "s-r1", 0xe1)
	n.do(&raftv1.PromoteReplica{Id: "s-r2", OpId: "op", Mode: forced, ExpectedEpoch: 1})
	n.do(&raftv1.CommitSeal{ShareId: "s", OpId: "op", Epoch: 1, HeadGuid: 0xb0})
	n.do(&raftv1.CommitProof{ShareId: "s", OpId: "op", Epoch: 1, Proof: proofLease, Loss: &tarnv1.LossReport{KeptGuid: 0xb0, Bound: "at_least"}})
	n.arrives("late", "s-r1", 0xe2)
}

// TestOutcomesAreInTheHash: two nodes with the same commands and another outcome find
// out. The second one is made to differ by a record that the first one lacks.
func TestOutcomesAreInTheHash(t *testing.T) {
	build := func(version uint32, spoiled bool) *FSM {
		n := newNode(t)
		n.do(&raftv1.InitCluster{ClusterId: "c"})
		if version > 1 {
			n.do(&raftv1.SetCommandVersion{Version: version})
		}
		if spoiled {
			tx := begin(n.f.published.Load())
			mutable(tx.own, &tx.s.types).put(&tarnv1.ShareType{Id: "x", Name: "gold"})
			n.f.published.Store(tx.s)
		}
		n.try(&raftv1.PutShareType{ShareType: &tarnv1.ShareType{Id: "y", Name: "gold"}})
		return n.f
	}
	if a, b := build(1, false), build(1, true); !bytes.Equal(a.View().Hash(), b.View().Hash()) {
		t.Error("version 1 hashes more than commands: nodes of that version would halt")
	}
	a, b := build(2, false), build(2, true)
	if bytes.Equal(a.View().Hash(), b.View().Hash()) {
		t.Fatal("one accepted, the other refused, and the hashes are equal")
	}
	v := a.View()
	check := wrap(t, &raftv1.CheckHash{Index: v.Index(), Hash: v.Hash()})
	data, err := proto.Marshal(check)
	if err != nil {
		t.Fatal(err)
	}
	for _, f := range []*FSM{a, b} {
		f.Apply(&raft.Log{Index: v.Index() + 1, Term: 1, Data: data})
	}
	if a.Halted() != nil || a.Checked() != v.Index() {
		t.Errorf("the equal node: halted %v, checked %d", a.Halted(), a.Checked())
	}
	if !errors.Is(b.Halted(), errHash) || b.Checked() != 0 {
		t.Errorf("the other node: halted %v, checked %d", b.Halted(), b.Checked())
	}
}

// A node of Version8 refuses it, and all nodes must decide alike.
func TestGroupHasNoAddressBelowVersion9(t *testing.T) {
	group := &tarnv1.Share{Tree: &tarnv1.Tree{}, ExtraSpecs: map[string]string{"tarn:address_pool": "front"}}
	for version, refused := range map[uint32]bool{Version8: true, Version9: false} {
		err := (&state{minVersion: version}).CheckGroupSpecs(tarnv1.ReplicationType_REPLICATION_TYPE_DR, group)
		if (err != nil) != refused || refused && err.Field != "share_type" {
			t.Errorf("version %d: %v", version, err)
		}
	}
}
