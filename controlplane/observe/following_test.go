package observe

import (
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	tarnv1 "tarn/proto/tarn/v1"
)

func TestFollowingLacksWhatIsWritten(t *testing.T) {
	const unknown = -1
	owner := func(head uint64, dirty int64, idle bool) *tarnv1.ReplicaReport {
		return &tarnv1.ReplicaReport{ReplicaId: "o", ObservedRole: tarnv1.Role_ROLE_ACTIVE, HeadGuid: head, DirtyBytes: dirty, Idle: idle}
	}
	copied := func(head uint64, transfer *tarnv1.TransferProgress) *tarnv1.ReplicaReport {
		return &tarnv1.ReplicaReport{
			ReplicaId: "c", ObservedRole: tarnv1.Role_ROLE_SECONDARY, HeadGuid: head, Lag: durationpb.New(3 * time.Second), Transfer: transfer,
		}
	}
	for _, c := range []struct {
		name          string
		owner, copied *tarnv1.ReplicaReport
		after         time.Duration
		bytes         int64
		snapshots     int64
		lag           time.Duration
	}{
		{"nobody writes", owner(1, 0, true), copied(1, nil), 0, 0, 0, 0},
		{"a snapshot was just taken of what is written all the time", owner(1, 0, false), copied(1, nil), 0, 0, 0, 3 * time.Second},
		{"written and in no snapshot", owner(1, 10<<20, false), copied(1, nil), 0, 10 << 20, 0, 3 * time.Second},
		{"the owner cannot say", owner(1, unknown, false), copied(1, nil), 0, unknown, 0, 3 * time.Second},
		{"a snapshot that is not on its way", owner(2, 5, false), copied(1, nil), 0, unknown, 1, 3 * time.Second},
		{"on its way", owner(2, 5, false), copied(1, &tarnv1.TransferProgress{ExpectedBytes: 100, DoneBytes: 40}), 0, 65, 1, 3 * time.Second},
		{"nothing was heard for long", owner(1, 0, true), copied(1, nil), time.Hour, unknown, 0, time.Hour + 3*time.Second},
		{"of the owner nothing was heard at all", nil, copied(1, nil), 0, unknown, 0, 3 * time.Second},
	} {
		s, err := New(Config{})
		if err != nil {
			t.Fatal(err)
		}
		s.Lead(at(0))
		if c.owner != nil {
			s.Report(&tarnv1.ReportRequest{HostId: "ho", SessionId: "s", Sequence: 1, Replicas: []*tarnv1.ReplicaReport{c.owner}}, at(0))
		}
		s.Report(&tarnv1.ReportRequest{HostId: "hc", SessionId: "s", Sequence: 1, Replicas: []*tarnv1.ReplicaReport{c.copied}}, at(0))
		o := s.Following(&tarnv1.Replica{Id: "c"}, "o", at(c.after))
		if o.GetLagBytes() != c.bytes || o.GetLagSnapshots() != c.snapshots || o.GetLag().AsDuration() != c.lag {
			t.Errorf("%s: %d bytes, %d snapshots, %s; want %d, %d, %s", c.name, o.GetLagBytes(), o.GetLagSnapshots(), o.GetLag().AsDuration(), c.bytes, c.snapshots, c.lag)
		}
	}
}

// follows is a state in which "o" on host "ho" is active, and "c" on "hc" may follow it.
type follows struct {
	*State
	sequence uint64
}

func newFollows(t *testing.T, since time.Time) *follows {
	t.Helper()
	s, err := New(Config{})
	if err != nil {
		t.Fatal(err)
	}
	s.Lead(since)
	return &follows{State: s}
}

func (f *follows) tell(host, session string, now time.Time, r *tarnv1.ReplicaReport) {
	f.sequence++
	f.Report(&tarnv1.ReportRequest{HostId: host, SessionId: session, Sequence: f.sequence, Replicas: []*tarnv1.ReplicaReport{r}}, now)
}

func activeAt(snapshot uint64) *tarnv1.ReplicaReport {
	return &tarnv1.ReplicaReport{
		ReplicaId: "o", ObservedRole: tarnv1.Role_ROLE_ACTIVE, HeadGuid: snapshot, HeadCreatedAt: timestamppb.New(at(time.Duration(snapshot) * time.Second)),
		DirtyBytes: 7, UsedBytes: 800 + 100*int64(snapshot), Writable: true,
	}
}

func copyAt(snapshot uint64) *tarnv1.ReplicaReport {
	r := &tarnv1.ReplicaReport{ReplicaId: "c", ObservedRole: tarnv1.Role_ROLE_SECONDARY, HeadGuid: snapshot, Lag: durationpb.New(0)}
	if snapshot != 0 {
		r.HeadCreatedAt = timestamppb.New(at(time.Duration(snapshot) * time.Second))
	}
	return r
}

// A copy that went silent lacks more with each snapshot, also across a new start of the
// active replica's agent.
func TestWhatASilentCopyLacksGrows(t *testing.T) {
	f := newFollows(t, at(0))
	f.tell("ho", "s", at(time.Second), activeAt(1))
	f.tell("hc", "s", at(time.Second), copyAt(1))
	for n := range uint64(15) {
		f.tell("ho", "s", at(time.Duration(n+2)*time.Second), activeAt(n+2))
	}
	for n := range uint64(10) {
		f.tell("ho", "anew", at(time.Duration(n+17)*time.Second), activeAt(n+17))
	}
	o := f.Following(&tarnv1.Replica{Id: "c"}, "o", at(26*time.Second))
	if o.GetLagSnapshots() != 25 || o.GetLagBytes() != 2500 {
		t.Errorf("%d snapshots and %d bytes are missing, want 25 and 2500", o.GetLagSnapshots(), o.GetLagBytes())
	}
}

// Between a promotion and the first word of the new owner nothing is known.
func TestOwnerThatIsNotActiveYet(t *testing.T) {
	f := newFollows(t, at(0))
	owner := activeAt(2)
	owner.ObservedRole = tarnv1.Role_ROLE_FENCED
	f.tell("ho", "s", at(0), owner)
	f.tell("hc", "s", at(0), copyAt(1))
	if o := f.Following(&tarnv1.Replica{Id: "c"}, "o", at(0)); o.GetLagBytes() != -1 || o.GetLagSnapshots() != 1 {
		t.Errorf("%v", o)
	}
}

func TestAFirstCopyLacksEverything(t *testing.T) {
	f := newFollows(t, at(0))
	f.tell("ho", "s", at(0), activeAt(1))
	if o := f.Following(&tarnv1.Replica{Id: "c"}, "o", at(0)); o.GetLagBytes() != 900 || o.GetLag() != nil {
		t.Errorf("before anything arrived: %v", o)
	}
}

// What a leader has not heard of is at least as far behind as the log says.
func TestLagOutlivesTheLeader(t *testing.T) {
	f := newFollows(t, at(150*time.Second))
	rep := &tarnv1.Replica{Id: "c", LaunchedAt: timestamppb.New(at(0)), UpdatedAt: timestamppb.New(at(10 * time.Second))}
	for state, want := range map[tarnv1.ReplicaState]time.Duration{
		tarnv1.ReplicaState_REPLICA_STATE_OUT_OF_SYNC: 143 * time.Second,
		tarnv1.ReplicaState_REPLICA_STATE_IN_SYNC:     3 * time.Second,
	} {
		rep.ReplicaState = state
		if o := f.Following(rep, "o", at(153*time.Second)); o.GetLag().AsDuration() != want || !o.GetLagIsMinimum() {
			t.Errorf("%s: %v, want at least %s", state, o, want)
		}
	}
	// A former primary that is gone has told no lag either.
	former := activeAt(1)
	former.ReplicaId = "c"
	f.tell("hc", "s", at(151*time.Second), former)
	rep.ReplicaState = tarnv1.ReplicaState_REPLICA_STATE_OUT_OF_SYNC
	if o := f.Following(rep, "o", at(153*time.Second)); o.GetLag().AsDuration() != 143*time.Second {
		t.Errorf("a former primary: %v", o)
	}
}

func TestASilentHostAcceptsNoWrites(t *testing.T) {
	f := newFollows(t, at(0))
	f.tell("ho", "s", at(0), activeAt(1))
	for after, want := range map[time.Duration]bool{5 * time.Second: true, 11 * time.Second: false} {
		if o := f.Following(&tarnv1.Replica{Id: "o"}, "o", at(after)); o.GetWritable() != want {
			t.Errorf("after %s: writable %t", after, o.GetWritable())
		}
	}
}

func TestAnEjectedCopyLagsFromItsLastReport(t *testing.T) {
	s, err := New(Config{})
	if err != nil {
		t.Fatal(err)
	}
	s.Lead(at(0))
	for i, lag := range []*durationpb.Duration{durationpb.New(0), nil} {
		s.Report(&tarnv1.ReportRequest{HostId: "h", SessionId: "s", Sequence: uint64(i + 1), Replicas: []*tarnv1.ReplicaReport{{ReplicaId: "c", Lag: lag}}}, at(30*time.Minute))
	}
	ejected := &tarnv1.Replica{Id: "c", Offsite: &tarnv1.Offsite{SyncedAt: timestamppb.New(at(0))}}
	if lag := s.Following(ejected, "o", at(31*time.Minute)).GetLag().AsDuration(); lag != time.Minute {
		t.Errorf("it lags %s, want a minute", lag)
	}
}
