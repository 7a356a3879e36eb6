package cli

import (
	"strings"
	"testing"

	tarnv1 "tarn/proto/tarn/v1"
)

func TestCancelledRevertOfAMemberIsAFailure(t *testing.T) {
	at := func(name string, epoch uint64) *tarnv1.Share {
		return &tarnv1.Share{Id: name, Name: name, Fencing: &tarnv1.Fencing{Epoch: epoch}}
	}
	before := []*tarnv1.Share{at("app", 2), at("app/db", 2)}
	if err := checkReverted(before, []*tarnv1.Share{at("app", 2), at("app/db", 2), at("app/new", 1)}); err != nil {
		t.Errorf("a new member causes %v", err)
	}
	if err := checkReverted(before, []*tarnv1.Share{at("app", 2), at("app/db", 3)}); err == nil || !strings.Contains(err.Error(), "app/db") {
		t.Errorf("a member's new epoch causes %v", err)
	}
}
