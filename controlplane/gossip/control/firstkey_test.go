package control

import (
	"bytes"
	"log/slog"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/hashicorp/raft"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"tarn/controlplane/gossip"
	"tarn/internal/config"
	raftv1 "tarn/proto/tarn/raft/v1"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/raftfsm"
)

func TestLeaderDrawsTheFirstKeyOnlyForANodeThatWaits(t *testing.T) {
	nodes := members(t, 2, nil)
	leader, other := nodes[0], nodes[1]
	round := func() {
		leader.ask(t.Context())
		leader.offerKeys(t.Context())
		leader.ask(t.Context())
	}
	if round(); len(leader.Keyring().Keys) > 0 {
		t.Fatal("a cluster without gossip has got a key")
	}
	var err error
	other.file, other.ring, err = gossip.Open(config.Gossip{Enabled: true}.Defaults(t.TempDir(), "127.0.0.1:1", "0"), gossip.Config{
		Label: "test", Meta: gossip.Meta{Role: gossip.RoleAgent, HostID: uuid.NewString()}, Logger: slog.New(slog.DiscardHandler),
	})
	if err != nil {
		t.Fatal(err)
	}
	if err := other.ring.Run(t.Context()); err == nil {
		t.Error("a ring has run without a key")
	}
	round()
	first := leader.Keyring()
	if round(); first.Number != 1 || !first.Has(other.file.State(other.ring)) || !first.Has(leader.file.State(nil)) {
		t.Errorf("the first key has number %d, and the node says %v", first.Number, other.file.State(other.ring))
	}
}

func TestRestoredLeaderReplacesTheKeyThatHostsHaveRetired(t *testing.T) {
	leader, retired := members(t, 1, nil)[0], gossip.Keyring{Number: 1, Keys: [][]byte{newKey()}}
	leader.take(retired)
	state := raftfsm.New(raftfsm.Config{})
	entry, err := proto.Marshal(&raftv1.Command{ProposedAt: timestamppb.Now(), Verb: &raftv1.Command_RegisterHost{RegisterHost: &raftv1.RegisterHost{
		Host: &tarnv1.Host{Id: "h", Name: "h", AvailabilityZone: "z", Backend: "zfs", SessionId: "s", Address: "192.0.2.1:7410"},
	}}})
	if result := state.Apply(&raft.Log{Index: 1, Term: 1, Data: entry}).(*raftfsm.Result); err != nil || result.Err != nil {
		t.Fatal(err, result.Err)
	}
	leader.cfg.View = state.View
	leader.cfg.Reports.Report(&tarnv1.ReportRequest{HostId: "h", Gossip: &tarnv1.GossipState{Running: true, Number: 4}}, time.Now())
	leader.offerKeys(t.Context())
	if now := leader.Keyring(); now.Number != 5 || bytes.Equal(now.Keys[0], retired.Keys[0]) {
		t.Errorf("the keys have number %d, and are %v", now.Number, now.Fingerprints())
	}
}

func TestLeaderThatCannotStoreAKeyPauses(t *testing.T) {
	leader := members(t, 1, nil)[0]
	table := config.Gossip{Enabled: true}.Defaults(filepath.Join(os.DevNull, "missing"), "127.0.0.1:1", "0")
	var err error
	leader.file, leader.ring, err = gossip.Open(table, gossip.Config{
		Label: "test", Meta: gossip.Meta{Role: gossip.RoleAgent, HostID: uuid.NewString()}, Logger: slog.New(slog.DiscardHandler),
	})
	if err != nil {
		t.Fatal(err)
	}
	if leader.offerKeys(t.Context()); len(leader.kick) > 0 || leader.file.Problem() == nil {
		t.Errorf("it tries again at once, after %v", leader.file.Problem())
	}
}
