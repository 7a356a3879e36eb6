package replicate

import (
	"testing"
	"time"

	tarnv1 "tarn/proto/tarn/v1"
)

func TestOnlyAFreshCheckDestroys(t *testing.T) { plainly(t, onlyAFreshCheckDestroys) }

func onlyAFreshCheckDestroys(t *testing.T, on maker) {
	c := newClusterOn(t, on, 2)
	a, b := c.hosts[0], c.hosts[1]
	a.lease.set(1)
	a.assign(a.active(1))
	b.assign(b.secondary(1, a))
	a.start()
	b.start()
	c.until("active is writable", func() bool { return a.report().GetWritable() })
	a.write("data\n")
	c.until("in sync", inSync(a, b))
	round := uint64(0)
	order := func(challenge uint64, passed bool) (next uint64, gone bool) {
		as := b.assignment(tarnv1.Role_ROLE_DELETING, 1)
		round++
		as.ListStates, as.ListRound, as.RemovalCheck = true, round, &tarnv1.RemovalCheck{Challenge: challenge, Passed: passed}
		b.assign(as)
		c.until("it has read the order", func() bool { return b.report().GetSnapshotList().GetRound() == round })
		return b.report().GetSnapshotList().GetChallenge(), len(b.snapshots(b.dataset())) == 0
	}
	challenge, _ := order(0, false)
	if same, gone := order(challenge, false); gone || same != challenge || b.report().GetSnapshotList().GetOtherData() {
		t.Fatalf("before the check has passed: %v", b.report())
	}
	for event, happen := range map[string]func(){
		"a restart":      func() { b.kill(); b.start() },
		"a new snapshot": func() { c.must(b.fs.Snapshot(t.Context(), b.dataset()+"@late")) },
	} {
		order(challenge, false)
		happen()
		next, gone := order(challenge, true)
		if gone || next == challenge {
			t.Fatalf("after %s: %v", event, b.report())
		}
		challenge = next
	}
	order(challenge, true)
	c.until("it is gone", func() bool { return b.report().GetGone() })
}

func TestChallengeExpires(t *testing.T) {
	s, now := &state{a: &tarnv1.Assignment{RemovalCheck: &tarnv1.RemovalCheck{Passed: true}}}, time.Now()
	s.renewChallenge(now)
	s.a.RemovalCheck.Challenge = s.challenge.number
	for _, age := range []time.Duration{challengeLife, challengeLife + time.Second} {
		if s.renewChallenge(now.Add(age)); s.awaitsCheck() != (age > challengeLife) {
			t.Errorf("after %s it waits: %t", age, s.awaitsCheck())
		}
	}
}
