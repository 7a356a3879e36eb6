package stream

import (
	"testing"
	"time"
)

func TestStopIsKeptUntilTheHostAnswersAgain(t *testing.T) {
	b, heard, now := NewBoard(), newStops(), time.Now()
	var req headsBody
	poll := func() string {
		a, _, _ := b.answer("p", req, now)
		req = headsBody{Boot: a.Boot, Since: a.Generation}
		heard.take("host", a)
		return heard.byShare["s"].said.GetSessionId()
	}
	for name, incomplete := range map[string]Head{"old": head("r", 1, now.Add(-time.Second), 0, "p"), "dirty": head("r", 1, now, 5, "p")} {
		b.Publish(incomplete)
		if b.Stop("r", "first", now); poll() != "" {
			t.Errorf("a stop is announced for a head that is %s", name)
		}
	}
	b.Publish(head("r", 1, now, 0, "p"))
	b.Stop("r", "first", now)
	b.Publish(head("r", 1, now, 0, "p"))
	if poll() != "first" || !b.OwesStop("r", "p") {
		t.Error("the stop is not announced, or counts as confirmed before the next poll")
	}
	if poll(); b.OwesStop("r", "p") {
		t.Error("the next poll does not confirm the stop")
	}
	if b.Withdraw("r"); poll() != "first" {
		t.Error("the stop is forgotten with the head")
	}
	if b = NewBoard(); poll() != "" {
		t.Error("the stop outlasts the answer of a later agent")
	}
}
