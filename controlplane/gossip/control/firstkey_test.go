package control

import (
	"log/slog"
	"testing"

	"github.com/google/uuid"

	"tarn/controlplane/gossip"
	"tarn/internal/config"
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
