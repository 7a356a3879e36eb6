package pair

import (
	"context"
	"errors"
	"log/slog"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"tarn/controlplane/consensus"
	tarnv1 "tarn/proto/tarn/v1"
)

// server is a Pair whose log is a list of members.
type server struct {
	*Pair
	t               *testing.T
	name, dir, boot string
	members         []consensus.Server
	away            bool
	sign            *tarnv1.SignOfLife // while it is away
	peer            *server
	discarded       []string
}

func member(name string, voter bool) consensus.Server {
	return consensus.Server{ID: name, Addr: name + ":7400", Voter: voter}
}

func two(t *testing.T) (s1, s2 *server) {
	s1, s2 = &server{name: "s1"}, &server{name: "s2"}
	s1.peer, s2.peer = s2, s1
	for _, s := range []*server{s1, s2} {
		s.t, s.dir, s.members = t, filepath.Join(t.TempDir(), "raft"), []consensus.Server{member("s1", true), member("s2", true)}
		if _, err := consensus.ServerID(s.dir); err != nil {
			t.Fatal(err)
		}
		s.start()
	}
	return s1, s2
}

func (s *server) Servers() ([]consensus.Server, error) { return s.members, nil }

func (s *server) AddServer(_ context.Context, id, _ string) error {
	if !has(s.members, id) {
		s.members = append(s.members, member(id, false))
	}
	return nil
}

func (s *server) answer(context.Context, string) (*tarnv1.ControlNode, error) {
	if s.away {
		return nil, ErrSilent
	}
	return &tarnv1.ControlNode{
		Id: s.name, Name: s.name, Members: consensus.Messages(s.members), Other: s.Other(), DiscardedLogIds: s.discarded,
	}, nil
}

func (s *server) start() {
	s.t.Helper()
	if s.Pair != nil && s.other.Load().Due == giveWay {
		s.members = nil
	}
	var err error
	cfg := Config{Dir: s.dir, ID: s.name, Boot: s.boot, Cluster: s, Ask: s.peer.answer, Logger: slog.New(slog.DiscardHandler)}
	cfg.SignOfLife = func(string) *tarnv1.SignOfLife { return s.peer.sign }
	cfg.Discard = func(string, time.Time) error { s.discarded = []string{"log"}; return nil }
	s.Pair, err = Open(cfg, func() error { s.members = []consensus.Server{member(s.name, true)}; return nil })
	if err != nil {
		s.t.Fatal(err)
	}
}

func (s *server) reboot() { s.boot += "+"; s.away = false; s.start() }

func (s *server) takeOver() {
	s.t.Helper()
	s.away, s.peer.away = false, true
	if err := s.TakeOver(s.t.Context(), []string{strings.ToUpper(s.peer.name)}); err != nil {
		s.t.Fatal(err)
	}
	s.start()
}

// meet lets both look at each other until nothing changes.
func meet(all ...*server) {
	for _, s := range all {
		s.away = false
	}
	for _, s := range slices.Repeat(all, 3) {
		if err := s.poll(s.t.Context()); err != nil {
			s.t.Fatal(err)
		}
		if s.other.Load().Due != "" {
			s.start()
		}
	}
}

func TestTakeoverNeedsTheSilentOneOfTwo(t *testing.T) {
	s1, s2 := two(t)
	if err := s1.TakeOver(t.Context(), []string{"s2"}); err != nil || s1.Awaits("s2") {
		t.Errorf("from one that answers: %v, %v", err, s1.Other())
	}
	s2.away = true
	if err := s1.TakeOver(t.Context(), []string{"s1"}); !errors.Is(err, consensus.ErrConflict) || s1.Awaits("s2") {
		t.Errorf("with another name: %v", err)
	}
	for _, members := range [][]consensus.Server{
		{member("s1", false), member("s2", true)}, {member("s1", true), member("s2", true), member("w", true)},
	} {
		s1.members = members
		if _ = s1.TakeOver(t.Context(), []string{"s2", "w"}); s1.Awaits("s2") {
			t.Errorf("it goes on alone among %v", members)
		}
	}
}

func TestCheckOfATakeoverChangesNothing(t *testing.T) {
	s1, s2 := two(t)
	s2.away = true
	if err := s1.CheckTakeOver(t.Context(), []string{"s1"}); !errors.Is(err, consensus.ErrConflict) {
		t.Errorf("with another name: %v", err)
	}
	if err := s1.CheckTakeOver(t.Context(), []string{"s2"}); err != nil || s1.Awaits("s2") || len(s1.members) != 2 {
		t.Errorf("with its name: %v, %v", err, s1.Other())
	}
}

func TestNodeThatNeverVotedBlocksNoTakeover(t *testing.T) {
	s1, s2 := two(t)
	s1.members = append(s1.members, member("witness", false))
	s2.members = s1.members
	meet(s1, s2)
	s1.away = true
	if err := s2.TakeOver(t.Context(), []string{"s1"}); err != nil {
		t.Error(err)
	}
}

func TestWordEndsWithTheBoot(t *testing.T) {
	s1, s2 := two(t)
	if s1.takeOver(); s1.Unsure() || len(s1.members) != 1 || !s1.Excludes("s2") {
		t.Fatalf("after the takeover: %v", s1.Other())
	}
	if s1.Admits("w") == nil || s1.Admits("s2") != nil {
		t.Error("it admits another node than the absent one")
	}
	if s1.reboot(); !s1.Unsure() || !strings.Contains(s1.Advice(), "tarn takeover --s2-is-off") {
		t.Errorf("after a reboot: %q", s1.Advice())
	}
	if s1.takeOver(); s1.Unsure() {
		t.Error("the word does not count when it is given again")
	}
	s1.reboot()
	if meet(s1, s2); s1.Unsure() || s1.Excludes("s2") || !s1.Awaits("s2") {
		t.Errorf("the other has answered: %v, %v", s1.Other(), s1.members)
	}
	s1.members[1].Voter = true
	if meet(s1, s2); s1.Awaits("s2") {
		t.Error("it is awaited although it votes")
	}
}

func TestOneOfTwoTakeoversGivesWay(t *testing.T) {
	for _, c := range []struct{ rebooted, stays string }{{"s1", "s2"}, {"s2", "s1"}, {"s1 s2", "s2"}, {"", "s1 s2"}} {
		s1, s2 := two(t)
		s1.takeOver()
		s2.takeOver()
		for _, s := range []*server{s1, s2} {
			if strings.Contains(c.rebooted, s.name) {
				s.reboot()
			}
		}
		meet(s1, s2)
		for _, s := range []*server{s1, s2} {
			aside, _ := filepath.Glob(s.dir + ".before-*")
			if stays := strings.Contains(c.stays, s.name); stays != (len(aside) == 0) || s.Unsure() {
				t.Errorf("%+v: %s has put aside %v, and says %q", c, s.name, aside, s.Advice())
			}
			if rivals := c.rebooted == ""; s.Excludes(s.peer.name) != rivals || strings.Contains(s.Advice(), "both") != rivals {
				t.Errorf("%+v: %s has %v, and says %q", c, s.name, s.members, s.Advice())
			}
		}
	}
}

func TestNoTakeoverIsAdvisedFromAServerThatLives(t *testing.T) {
	s1, s2 := two(t)
	s2.away, s2.sign = true, &tarnv1.SignOfLife{Name: "s2", Address: "s2:7400"}
	check := func(when string) {
		meet(s1)
		if advice := s1.Advice(); !strings.Contains(advice, "MTU") || strings.Contains(advice, "tarn takeover") {
			t.Errorf("%s: %q", when, advice)
		}
	}
	check("before a takeover")
	s1.takeOver()
	s1.reboot()
	check("after a takeover and a boot")
}
