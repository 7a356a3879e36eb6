package control

import (
	"bytes"
	"context"
	"encoding/hex"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"tarn/controlplane/consensus"
	"tarn/controlplane/gossip"
	"tarn/controlplane/observe"
	"tarn/internal/config"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/raftfsm"
)

// member is a control-plane node without a place in the ring, which can be down.
type member struct {
	*Node
	down atomic.Bool
}

// members starts nothing. Each has the same key, or none.
func members(t *testing.T, size int, key []byte) []*member {
	t.Helper()
	reports, err := observe.New(observe.Config{})
	if err != nil {
		t.Fatal(err)
	}
	state := raftfsm.New(raftfsm.Config{})
	all, servers := map[string]*member{}, []consensus.Server{}
	var out []*member
	for _, id := range []string{"a", "b", "c"}[:size] {
		servers = append(servers, consensus.Server{ID: id, Addr: id})
		path := filepath.Join(t.TempDir(), "gossip.key")
		if key != nil {
			if err := os.WriteFile(path, []byte(hex.EncodeToString(key)), 0o600); err != nil {
				t.Fatal(err)
			}
		}
		node, err := New(Config{
			Self: consensus.Server{ID: id, Addr: id}, Table: config.Gossip{KeyFile: path}, Ring: gossip.Config{Logger: slog.New(slog.DiscardHandler)},
			View: state.View, Reports: reports, Servers: func() ([]consensus.Server, error) { return servers, nil },
			Exchange: func(_ context.Context, addr string, req *tarnv1.ExchangeGossipRequest) (*tarnv1.ExchangeGossipResponse, error) {
				if all[addr].down.Load() {
					return nil, errors.New("connection refused")
				}
				return all[addr].Exchange(req)
			},
			Confirm: func(context.Context) error { return nil },
		})
		if err != nil {
			t.Fatal(err)
		}
		all[id] = &member{Node: node}
		out = append(out, all[id])
	}
	return out
}

// A rotation is not begun while a control-plane node is away, nor without a key.
func TestRotationIsRefused(t *testing.T) {
	if err := members(t, 1, nil)[0].Rotate(t.Context(), "ann"); err == nil || !strings.Contains(err.Error(), "has no gossip key") {
		t.Errorf("without a key: %v", err)
	}
	key := bytes.Repeat([]byte{5}, 32)
	nodes := members(t, 3, key)
	nodes[2].down.Store(true)
	err := nodes[0].Rotate(t.Context(), "ann")
	if err == nil || !strings.Contains(err.Error(), "does not answer") || !strings.Contains(err.Error(), "raft remove") {
		t.Errorf("a node is away: %v", err)
	}
	if have := nodes[0].Keyring(); have.Number != 0 || !bytes.Equal(have.Keys[0], key) {
		t.Errorf("something was begun: %+v", have)
	}
}

// The next step is taken only when every control-plane node has taken the one before, and
// all are together again when the last comes back. That members one step apart understand
// each other is tested with gossip.Keyring.
func TestNoStepWithoutEveryControlPlaneNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		old := bytes.Repeat([]byte{5}, 32)
		nodes := members(t, 3, old)
		leader, late := nodes[0], nodes[2]
		if err := leader.Rotate(t.Context(), "ann"); err != nil {
			t.Fatal(err)
		}
		late.down.Store(true)
		ctx, cancel := context.WithCancel(t.Context())
		done := make(chan error, 1)
		go func() { done <- leader.Lead(ctx, 1) }()
		time.Sleep(time.Minute)
		waits := leader.Keys().GetWaitsFor()
		if len(waits) != 1 || !strings.Contains(waits[0], "control c") || leader.Keyring().Number != 1 || nodes[1].Keyring().Number != 1 {
			t.Errorf("number %d, waits for %q", leader.Keyring().Number, waits)
		}
		late.down.Store(false)
		time.Sleep(time.Minute)
		cancel()
		if err := <-done; err != nil {
			t.Error(err)
		}
		for _, n := range nodes {
			have := n.Keyring()
			if have.Number != 3 || have.Phase != gossip.PhaseSettled || len(have.Keys) != 1 || bytes.Equal(have.Keys[0], old) {
				t.Errorf("node %s ends with number %d, %d keys", n.cfg.Self.ID, have.Number, len(have.Keys))
			}
		}
	})
}
