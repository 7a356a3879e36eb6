package raftfsm

import (
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	tarnv1 "tarn/proto/tarn/v1"
)

// scene has the records of the share s, which a test may change freely. That reaches states of older logs, and those
// between two racing commands.
type scene struct {
	*txn
	share                 *tarnv1.Share
	fencing               *tarnv1.Fencing
	owner, target         *tarnv1.Replica
	ownerHost, targetHost *tarnv1.Host
}

func newScene(base *state) *scene {
	sc := &scene{txn: begin(base)}
	sc.s.minVersion = CommandVersion
	share, _ := base.Share("s")
	owner, _ := base.Replica("s-r1")
	target, _ := base.Replica("s-r2")
	ownerHost, _ := base.Host(owner.GetHostId())
	targetHost, _ := base.Host(target.GetHostId())
	sc.share, sc.owner, sc.target = proto.CloneOf(share), proto.CloneOf(owner), proto.CloneOf(target)
	sc.fencing, sc.ownerHost, sc.targetHost = sc.share.GetFencing(), proto.CloneOf(ownerHost), proto.CloneOf(targetHost)
	sc.share.ExtraSpecs = map[string]string{}
	return sc
}

func (sc *scene) store() {
	mutable(sc.own, &sc.s.shares).put(sc.share)
	for _, r := range []*tarnv1.Replica{sc.owner, sc.target} {
		mutable(sc.own, &sc.s.replicas).put(r)
	}
	for _, h := range []*tarnv1.Host{sc.ownerHost, sc.targetHost} {
		mutable(sc.own, &sc.s.hosts).put(h)
	}
}

// after returns the share as the command has left it.
func (sc *scene) after() *tarnv1.Share {
	s, _ := sc.s.Share("s")
	return s
}

// The outcomes of a command that is not refused. A refusal is named by a part of its field and message.
const (
	changesShare = "the share changes"
	leavesShare  = "the share stays"
)

// variant is a deviation from a usual scene and command, and its outcome.
type variant[C any] struct {
	name   string
	change func(*scene, C)
	want   string
}

// effect is a deviation after which a command is accepted, and something is true.
type effect[C any] struct {
	name   string
	change func(*scene, C)
	holds  func(*scene) bool
}

// play is a usual scene with its command.
type play[C any] struct {
	usual func(*scene) C
	apply func(*txn, C) *Error
}

func (p play[C]) run(t *testing.T, change func(*scene, C)) (*scene, string) {
	n := world(t)
	n.replicated("s", "readable")
	sc := newScene(n.f.View().state)
	c := p.usual(sc)
	if change != nil {
		change(sc, c)
	}
	sc.store()
	switch err := p.apply(sc.txn, c); {
	case err != nil:
		return sc, err.Field + ": " + err.Message
	case sc.after() != sc.share:
		return sc, changesShare
	}
	return sc, leavesShare
}

func (p play[C]) variants(t *testing.T, all []variant[C]) {
	t.Helper()
	for _, v := range all {
		if _, got := p.run(t, v.change); !strings.Contains(got, v.want) {
			t.Errorf("%s: %q, want %q", v.name, got, v.want)
		}
	}
}

func (p play[C]) effects(t *testing.T, all []effect[C]) {
	t.Helper()
	for _, e := range all {
		if sc, got := p.run(t, e.change); got != changesShare && got != leavesShare || !e.holds(sc) {
			t.Errorf("not true that %s: %s\n%v", e.name, got, sc.after())
		}
	}
}

func refusalOf[R any](_ R, err *Error) *Error { return err }

// dropped turns the result of a transition into a refusal.
func dropped(applied bool) *Error {
	if applied {
		return nil
	}
	return refuse(Aborted, "transition", "is dropped")
}
