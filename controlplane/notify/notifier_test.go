package notify_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"tarn/controlplane/api/apitest"
	"tarn/controlplane/notify"
	raftv1 "tarn/proto/tarn/raft/v1"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/raftfsm"
)

const (
	hostDown  = tarnv1.ProblemKind_PROBLEM_KIND_HOST_DOWN
	rpoMissed = tarnv1.ProblemKind_PROBLEM_KIND_RPO_MISSED
	noLeader  = tarnv1.ProblemKind_PROBLEM_KIND_NO_LEADER
	day       = 24 * time.Hour
)

// world is a real state machine, with problems and receivers that the test plays. Time is virtual.
type world struct {
	*apitest.Server
	t       *testing.T
	share   *tarnv1.Share
	replica *tarnv1.Replica

	mu       sync.Mutex
	problems []*tarnv1.Problem
	unknown  error
	answers  map[string]func(context.Context, *tarnv1.Notification) error
	// attempts has all messages by the name of their receiver; a heartbeat is nil.
	attempts map[string][]*tarnv1.Notification
}

func play(t *testing.T, story func(*world)) {
	t.Parallel()
	w := &world{Server: apitest.New(t), attempts: map[string][]*tarnv1.Notification{}, answers: map[string]func(context.Context, *tarnv1.Notification) error{}}
	w.share, w.replica = w.AddPromotableShare(w.Operator())
	synctest.Test(t, func(t *testing.T) {
		w.t, w.T = t, t
		story(w)
	})
}

func (w *world) add(name string, kind tarnv1.ReceiverKind) {
	w.MustPropose(&raftv1.Command{Verb: &raftv1.Command_AddReceiver{AddReceiver: &raftv1.ReceiverRecord{Receiver: &tarnv1.Receiver{Id: name, Name: name, Kind: kind}}}})
}

func (w *world) addMail(name string) { w.add(name, tarnv1.ReceiverKind_RECEIVER_KIND_MAIL) }

func (w *world) config() notify.Config {
	return notify.Config{
		Cluster: "tarn", Node: "s1", Hold: 30 * time.Second, View: w.FSM.View, Logger: slog.New(slog.DiscardHandler),
		Problems: func(context.Context, *raftfsm.View) ([]*tarnv1.Problem, error) {
			w.mu.Lock()
			defer w.mu.Unlock()
			return slices.Clone(w.problems), w.unknown
		},
		Send: func(ctx context.Context, r *raftv1.ReceiverRecord, m *tarnv1.Notification) error {
			name := r.GetReceiver().GetName()
			w.mu.Lock()
			w.attempts[name] = append(w.attempts[name], m)
			answer := w.answers[name]
			w.mu.Unlock()
			if answer == nil {
				return nil
			}
			return answer(ctx, m)
		},
	}
}

// start runs a notifier, and returns a function that stops it.
func (w *world) start(run func(context.Context) error) (stop func()) {
	ctx, cancel := context.WithCancel(w.t.Context())
	done := make(chan error, 1)
	go func() { done <- run(ctx) }()
	return func() {
		cancel()
		if err := <-done; err != nil {
			w.t.Error(err)
		}
	}
}

func (w *world) commit(ctx context.Context, o *raftv1.Outbox) error {
	res, err := w.Log.Propose(ctx, &raftv1.Command{Verb: &raftv1.Command_PutOutbox{PutOutbox: o}})
	if err == nil && res.Err != nil {
		return res.Err
	}
	return err
}

func (w *world) lead() (stop func()) {
	return w.start(func(ctx context.Context) error { return notify.Lead(ctx, w.config(), w.commit) })
}

func (w *world) change(f func()) {
	w.mu.Lock()
	defer w.mu.Unlock()
	f()
}

func (w *world) have(problems ...*tarnv1.Problem) { w.change(func() { w.problems = problems }) }

func (w *world) answer(name string, err error) {
	w.change(func() { w.answers[name] = func(context.Context, *tarnv1.Notification) error { return err } })
}

// after waits, and returns the attempts for a receiver since the last call.
func (w *world) after(d time.Duration, name string) (got []*tarnv1.Notification) {
	time.Sleep(d)
	synctest.Wait()
	w.change(func() { got, w.attempts[name] = w.attempts[name], nil })
	return got
}

// expect waits, and wants the receiver "mail" to get exactly these subjects.
func (w *world) expect(d time.Duration, subjects ...string) []*tarnv1.Notification {
	w.t.Helper()
	all := w.after(d, "mail")
	var got []string
	for _, m := range all {
		got = append(got, strings.TrimPrefix(m.GetSubject(), "[tarn] "))
	}
	if !slices.Equal(got, subjects) {
		w.t.Fatalf("subjects %q, want %q", got, subjects)
	}
	return all
}

// quiet waits, and wants no entry in the log meanwhile.
func (w *world) quiet(d time.Duration) {
	w.t.Helper()
	before := w.Log.Proposals()
	time.Sleep(d)
	if n := w.Log.Proposals() - before; n != 0 {
		w.t.Errorf("%d entries in the log", n)
	}
}

func down(host string) *tarnv1.Problem {
	return &tarnv1.Problem{
		Kind: hostDown, Severity: tarnv1.Severity_SEVERITY_CRITICAL, Text: "host " + host + " is down: start its agent", Command: "tarn host failover " + host,
		Resource: &tarnv1.ProblemResource{Kind: tarnv1.ResourceKind_RESOURCE_KIND_HOST, Id: host, Name: host},
	}
}

func lagging(replica string) *tarnv1.Problem {
	return &tarnv1.Problem{
		Kind: rpoMissed, Severity: tarnv1.Severity_SEVERITY_WARNING, Text: replica + " lags",
		Resource: &tarnv1.ProblemResource{Kind: tarnv1.ResourceKind_RESOURCE_KIND_REPLICA, Id: replica, Name: "docs"},
	}
}

func manyLagging(n int) (all []*tarnv1.Problem) {
	for i := range n {
		all = append(all, lagging(fmt.Sprint("r", i)))
	}
	return all
}

func TestProblemIsAnnouncedRepeatedAndEnded(t *testing.T) {
	play(t, func(w *world) {
		defer w.lead()()
		w.have(down("a"))
		w.quiet(time.Hour) // without a receiver
		w.have()
		w.addMail("mail")
		w.quiet(time.Hour)
		w.have(down("a"))
		w.expect(20 * time.Second)
		w.have()
		w.expect(time.Minute)

		w.have(down("a"))
		w.expect(40*time.Second, "host a is down")
		w.have() // a short recovery is no end
		w.expect(20 * time.Second)
		w.have(down("a"))
		w.quiet(day - time.Hour)
		w.expect(2*time.Hour, "Unresolved: host a is down")

		w.have(down("a"), down("b"))
		if m := w.expect(time.Minute, "host b is down")[0]; len(m.GetLasting()) != 1 {
			t.Errorf("the older problem is missing: %v", m)
		}
		w.addMail("late")
		if got := w.after(time.Minute, "late"); len(got) != 1 || len(got[0].GetLasting()) != 2 {
			t.Errorf("a new receiver got %v", got)
		}
		w.have()
		w.expect(time.Minute, "Resolved: host down (a); 1 more")
		w.quiet(day + time.Hour)
	})
}

func TestEachNewDivergentCopyIsAnnounced(t *testing.T) {
	play(t, func(w *world) {
		defer w.lead()()
		w.addMail("mail")
		copies := func(text string, newest time.Time) {
			w.have(&tarnv1.Problem{
				Kind: tarnv1.ProblemKind_PROBLEM_KIND_DIVERGENT_COPIES, Text: text, Since: timestamppb.New(newest),
				Resource: &tarnv1.ProblemResource{Kind: tarnv1.ResourceKind_RESOURCE_KIND_CLUSTER},
			})
		}
		first := time.Now()
		copies("one copy", first)
		w.expect(2*time.Minute, "one copy")
		copies("two copies", time.Now())
		w.expect(2*time.Minute, "two copies")
		copies("one copy", first)
		w.expect(2 * time.Minute)
	})
}

func TestMailForSomeIsNotRepeated(t *testing.T) {
	play(t, func(w *world) {
		defer w.lead()()
		w.addMail("mail")
		w.answer("mail", notify.ErrPartial)
		w.have(down("a"))
		w.expect(time.Hour, "host a is down")
		if d := w.FSM.View().Outbox().GetDeliveries()[0]; d.GetFailingSince() == nil || len(d.GetPending()) > 0 {
			t.Errorf("the delivery is %v", d)
		}
	})
}

func TestManyProblemsAreOneSmallMessage(t *testing.T) {
	play(t, func(w *world) {
		w.addMail("mail")
		defer w.lead()()
		w.have(down("a"))
		w.expect(20 * time.Second)
		w.have(append(w.problems, manyLagging(2000)...)...)
		m := w.expect(time.Minute, "host a is down; r0 lags; 1999 more")[0]
		if size := proto.Size(m) + proto.Size(w.FSM.View().Outbox()); size > 1000 || m.GetOmitted() != 1997 {
			t.Errorf("%d bytes: %v", size, m)
		}
		w.have(append(manyLagging(3000)[500:], down("a"))...)
		w.expect(time.Minute)
		w.have(down("a"), lagging("r7"))
		w.expect(time.Minute)
		w.have(down("a"), lagging("r7"), lagging("r8"))
		w.expect(time.Minute, "r8 lags")
	})
}

func TestDeadHostHidesItsConsequences(t *testing.T) {
	play(t, func(w *world) {
		w.addMail("mail")
		defer w.lead()()
		r, _ := w.FSM.View().Replica(w.replica.GetId())
		set := func(state tarnv1.HostState) {
			w.MustPropose(&raftv1.Command{Verb: &raftv1.Command_Transitions{Transitions: &raftv1.Transitions{Hosts: []*raftv1.HostTransition{{Id: r.GetHostId(), State: state}}}}})
		}
		w.have(&tarnv1.Problem{
			Kind: tarnv1.ProblemKind_PROBLEM_KIND_POOL_NEARLY_FULL, Text: "pool is full",
			Resource: &tarnv1.ProblemResource{Kind: tarnv1.ResourceKind_RESOURCE_KIND_POOL, Id: r.GetHostId(), Name: "two#tank"},
		})
		w.expect(time.Minute, "pool is full")
		set(tarnv1.HostState_HOST_STATE_DOWN)
		w.have(down("two"))
		if m := w.expect(5*time.Minute, "host two is down")[0]; len(m.GetEnded()) > 0 {
			t.Errorf("the pool's state is unknown, and not mended: %v", m)
		}
		w.have(down("two"), lagging(r.GetId()))
		w.expect(time.Hour)
		set(tarnv1.HostState_HOST_STATE_UP)
		w.have()
		w.expect(time.Minute, "Resolved: host down (two); pool nearly full (two#tank)")
	})
}

func TestFailoverIsAnnouncedOnceWithItsLoss(t *testing.T) {
	play(t, func(w *world) {
		w.addMail("mail")
		stop := w.lead()
		id := w.share.GetId()
		loss := &tarnv1.LossReport{EpochFrom: 1, EpochTo: 2, KeptGuid: 7, KeptCreatedAt: timestamppb.New(time.Unix(3600, 0)), Bound: "at_least"}
		w.MarkInSync(w.replica.GetId())
		for _, cmd := range []*raftv1.Command{
			{Verb: &raftv1.Command_PromoteReplica{PromoteReplica: &raftv1.PromoteReplica{Id: w.replica.GetId(), OpId: "op", Mode: tarnv1.PromotionMode_PROMOTION_MODE_FORCED, ExpectedEpoch: 1}}},
			{Verb: &raftv1.Command_CommitSeal{CommitSeal: &raftv1.CommitSeal{ShareId: id, OpId: "op", Epoch: 1, HeadGuid: 7}}},
			{Verb: &raftv1.Command_CommitProof{CommitProof: &raftv1.CommitProof{ShareId: id, OpId: "op", Epoch: 1, Proof: tarnv1.FencingProof_FENCING_PROOF_LEASE_EXPIRED, Loss: loss}}},
			{Verb: &raftv1.Command_Activate{Activate: &raftv1.Activate{ShareId: id, OpId: "op", Epoch: 1, HeadGuid: 7}}},
		} {
			w.MustPropose(cmd)
		}
		w.expect(10 * time.Second)
		stop()
		stop = w.lead()
		got := w.after(time.Minute, "mail")
		if len(got) != 1 || !strings.Contains(got[0].GetSubject(), "share docs failed over to ") ||
			!strings.Contains(got[0].GetFailovers()[0].GetText(), "writes after 1970-01-01T01:00:00Z may be lost") {
			t.Errorf("got %v", got)
		}
		stop()
		defer w.lead()()
		w.expect(time.Hour)
	})
}

func TestDeliveryIsRetriedAcrossLeaders(t *testing.T) {
	play(t, func(w *world) {
		for _, name := range []string{"broken", "hung", "mail"} {
			w.addMail(name)
		}
		w.answer("broken", errors.New("it answers HTTP 500"))
		w.answers["hung"] = func(ctx context.Context, _ *tarnv1.Notification) error { <-ctx.Done(); return ctx.Err() }
		stop := w.lead()
		w.have(down("a"))
		first := w.expect(time.Minute, "host a is down")[0]
		w.quiet(3 * time.Minute)
		stop()

		w.have() // a new leader has no reports yet
		defer w.lead()()
		w.expect(20 * time.Second)
		w.have(down("a"))
		w.expect(10 * time.Minute)
		if d := notify.DeliveryTo(w.FSM.View().Outbox(), "broken"); d.GetFailingSince() == nil || d.GetError() != "it answers HTTP 500" {
			t.Errorf("not recorded as failing: %v", d)
		}
		w.quiet(time.Hour)
		w.have()
		w.expect(time.Minute, "Resolved: host down (a)")
		tries := w.after(0, "broken")
		if len(tries) < 10 || len(tries) > 30 || slices.ContainsFunc(tries, func(m *tarnv1.Notification) bool { return !proto.Equal(m, first) }) {
			t.Errorf("%d attempts: %v", len(tries), tries)
		}
		w.answer("broken", nil)
		if got := w.after(6*time.Minute, "broken"); len(got) != 2 || got[0].GetId() != first.GetId() {
			t.Errorf("after the repair: %v", got)
		}
		if d := notify.DeliveryTo(w.FSM.View().Outbox(), "broken"); d.GetFailingSince() != nil || len(d.GetPending()) > 0 {
			t.Errorf("still failing: %v", d)
		}
		for i := range 30 {
			w.have(down(fmt.Sprint(i)))
			time.Sleep(time.Minute)
		}
		if o := w.FSM.View().Outbox(); len(o.GetMessages()) != 10 || len(notify.DeliveryTo(o, "hung").GetPending()) != 10 {
			t.Errorf("the outbox is not bounded: %v", o)
		}
		w.MustPropose(&raftv1.Command{Verb: &raftv1.Command_DeleteReceiver{DeleteReceiver: &raftv1.DeleteReceiver{Id: "hung"}}})
		if w.after(time.Minute, "hung"); len(w.FSM.View().Outbox().GetMessages()) > 0 {
			t.Error("messages wait for a deleted receiver")
		}
	})
}

func TestRefusedMessageHoldsUpNoOther(t *testing.T) {
	play(t, func(w *world) {
		w.addMail("picky")
		w.answers["picky"] = func(_ context.Context, m *tarnv1.Notification) error {
			if len(m.GetBegan()) > 0 {
				return notify.ErrContent
			}
			return nil
		}
		defer w.lead()()
		w.have(down("a"))
		w.after(time.Minute, "picky")
		w.have()
		if got := w.after(10*time.Minute, "picky"); len(got[len(got)-1].GetEnded()) != 1 {
			t.Errorf("got %v", got)
		}
	})
}

func TestUnknownOutcomeOfACommitMakesNoSecondMessage(t *testing.T) {
	play(t, func(w *world) {
		w.addMail("mail")
		w.Log.FailWith(errors.New("unknown outcome"))
		defer w.lead()()
		w.have(down("a"))
		w.expect(time.Hour, "host a is down")
	})
}

func TestHeartbeatNeedsAKnownAndHealthyState(t *testing.T) {
	play(t, func(w *world) {
		w.add("beat", tarnv1.ReceiverKind_RECEIVER_KIND_HEARTBEAT)
		before := w.Log.Proposals()
		defer w.lead()()
		expect := func(why string, d time.Duration, least, most int) {
			if n := len(w.after(d, "beat")); n < least || n > most {
				t.Errorf("%s: %d heartbeats", why, n)
			}
		}
		expect("new leader", 26*time.Second, 0, 0)
		w.have(lagging("r"))
		expect("warning", 10*time.Minute, 10, 11)
		w.have(down("a"))
		expect("critical", 10*time.Minute, 0, 0)
		w.change(func() { w.problems, w.unknown = nil, errors.New("no quorum") })
		expect("unknown", 10*time.Minute, 0, 0)
		w.change(func() { w.unknown = nil })
		expect("healthy again", time.Minute, 1, 1)
		if w.Log.Proposals() != before {
			t.Error("heartbeats reach the log")
		}
	})
}

// A node that restarts without a leader has an empty state, and a takeover restarts it once more.
func TestNodeWithoutLeaderRemembersReceiversAndMessages(t *testing.T) {
	file := filepath.Join(t.TempDir(), "notifications")
	play(t, func(w *world) {
		watch := func(view func() *raftfsm.View, led bool) func() {
			cfg := w.config()
			cfg.View = view
			return w.start(func(ctx context.Context) error { return notify.WatchLeader(ctx, cfg, file, func() bool { return led }) })
		}
		w.addMail("mail")
		stop := watch(w.FSM.View, true)
		w.expect(time.Minute)
		stop()
		w.have(&tarnv1.Problem{
			Kind: noLeader, Text: "s2 does not answer. Start it", Resource: &tarnv1.ProblemResource{Kind: tarnv1.ResourceKind_RESOURCE_KIND_CLUSTER, Id: "tarn"},
		})
		stop = watch(raftfsm.New(raftfsm.Config{}).View, false)
		w.expect(time.Hour, "s2 does not answer")
		stop()
		w.have()
		stop = watch(raftfsm.New(raftfsm.Config{}).View, true) // elected, and the log is not applied yet
		w.expect(10 * time.Second)
		stop()
		defer watch(w.FSM.View, true)()
		w.expect(time.Minute, "Resolved: no leader")
		w.MustPropose(&raftv1.Command{Verb: &raftv1.Command_DeleteReceiver{DeleteReceiver: &raftv1.DeleteReceiver{Id: "mail"}}})
		w.expect(time.Minute)
		if _, err := os.Stat(file); err == nil || w.FSM.View().Outbox() != nil {
			t.Error("secrets or messages stay after the last receiver")
		}
	})
}
