package offsite

import (
	"context"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/proto"
	"pgregory.net/rapid"

	"tarn/internal/extraspec"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/zfs"
)

const (
	day  = 24 * time.Hour
	hold = 30 * day
)

// box is a guard with the replica "r", whose worker reports head.
type box struct {
	*Guard
	t    rapid.TB
	dir  string
	now  time.Time
	head uint64
}

func newBox(t rapid.TB, dir string) *box {
	b := &box{t: t, dir: dir, now: time.Now()}
	b.boot()
	return b
}

func (b *box) boot() {
	var err error
	report := func(string) *tarnv1.ReplicaReport { return &tarnv1.ReplicaReport{HeadGuid: b.head} }
	if b.Guard, err = Open(Config{Dir: b.dir, Hold: hold, Silence: 3 * day, Report: report, Logger: slog.New(slog.DiscardHandler)}); err != nil {
		b.t.Fatal(err)
	}
}

// hear returns the assignment that the agent gets for a after some time, or nil.
func (b *box) hear(after time.Duration, a *tarnv1.Assignment) *tarnv1.Assignment {
	b.now = b.now.Add(after)
	admitted, _ := b.Admit(b.now, []*tarnv1.Assignment{a}, nil)
	return append(admitted, nil)[0]
}

func secondary(keep string, snapshots ...string) *tarnv1.Assignment {
	policy, _ := extraspec.ParseKeep(keep)
	a := &tarnv1.Assignment{ReplicaId: "r", ShareId: "s", ShareName: "home", Pool: "p", Role: tarnv1.Role_ROLE_SECONDARY, Established: true, Keep: policy.Message()}
	for _, id := range snapshots {
		a.Snapshots = append(a.Snapshots, &tarnv1.WantedSnapshot{SnapshotId: id, Guid: 1})
	}
	return a
}

func deletion() *tarnv1.Assignment {
	return &tarnv1.Assignment{ReplicaId: "r", ShareId: "s", Pool: "p", Role: tarnv1.Role_ROLE_DELETING}
}

// Whatever the cluster says, and however the host restarts: a deletion passes exactly when the host has heard nothing
// else for the hold time. No rule and no snapshot goes before the hold time has passed since it was last wanted.
func TestNothingIsDestroyedBeforeTheHoldTime(t *testing.T) {
	rapid.Check(t, func(r *rapid.T) {
		b := newBox(r, t.TempDir())
		var ordered time.Time
		wanted := map[string]time.Time{}
		for range rapid.IntRange(1, 25).Draw(r, "answers") {
			if rapid.Bool().Draw(r, "restart") {
				b.boot()
			}
			keep, snapshot := rapid.SampledFrom([]string{"", "none", "90d:1d"}).Draw(r, "keep"), rapid.SampledFrom([]string{"x", "y"}).Draw(r, "snapshot")
			a := secondary(keep, snapshot)
			if keep == "" {
				a = deletion()
			}
			got := b.hear(time.Duration(rapid.IntRange(0, 20).Draw(r, "days"))*day, a)
			if keep == "" {
				if ordered.IsZero() {
					ordered = b.now
				}
				if (got != nil) != (b.now.Sub(ordered) >= hold) {
					r.Fatalf("after %s the deletion yields %v", b.now.Sub(ordered), got)
				}
				continue
			}
			ordered, wanted[keep], wanted[snapshot] = time.Time{}, b.now, b.now
			if b.now.Sub(wanted["90d:1d"]) < hold && len(got.GetKeep().GetRules()) != 1 {
				r.Fatalf("the policy is %v", got.GetKeep())
			}
			for _, s := range got.GetRemovedSnapshots() {
				if b.now.Sub(wanted[s.GetSnapshotId()]) < hold {
					r.Fatalf("snapshot %s is removed early", s.GetSnapshotId())
				}
			}
		}
	})
}

func TestOrdersAreCarriedOutAfterTheHoldTime(t *testing.T) {
	b, purge := newBox(t, t.TempDir()), []*tarnv1.PurgeOrder{{ReplicaId: "r", Dataset: "p/tarn/.divergent/r-1", Guid: 7}}
	b.hear(0, secondary("90d:1d", "x"))
	short := []*tarnv1.Assignment{secondary("7d:1d")}
	if _, due := b.Admit(b.now, short, purge); len(due) > 0 || len(b.Report()) != 3 {
		t.Fatalf("due are %v, and waiting %v", due, b.Report())
	}
	got, due := b.Admit(b.now.Add(hold), short, purge)
	if len(due) != 1 || len(b.Report()) > 0 || len(got[0].GetRemovedSnapshots()) != 1 || !proto.Equal(got[0].GetKeep(), short[0].GetKeep()) {
		t.Errorf("after the hold time: %v, %v, %v", got, due, b.Report())
	}
	if b.hear(hold, secondary("90d:1d")); len(b.Report()) > 0 {
		t.Errorf("a longer policy counts as an order: %v", b.Report())
	}
}

func TestReleaseCoversOnlyTheOrdersThatWait(t *testing.T) {
	b := newBox(t, t.TempDir())
	b.hear(0, deletion())
	ledger, err := ReadLedger(b.dir)
	if err != nil || (Local{Ledger: ledger, Dir: b.dir}).Release(ledger.Waiting()) != nil || b.hear(time.Minute, deletion()) == nil {
		t.Fatalf("the released deletion waits: %v", err)
	}
	if b.hear(time.Minute, secondary("none")); b.hear(time.Minute, deletion()) != nil {
		t.Error("a later deletion passes, too")
	}
}

func TestOnlyASecondaryBelowTheBaseIsAdmitted(t *testing.T) {
	b, a := newBox(t, t.TempDir()), secondary("none")
	a.Dataset, a.ManagedFrom, a.SetAside, a.Exports, a.Mirror = "p/mine", "p/mine", true, &tarnv1.Exports{}, &tarnv1.Mirror{}
	a.RemovedSnapshots, a.ReplicationType = []*tarnv1.WantedSnapshot{{SnapshotId: "x"}}, tarnv1.ReplicationType_REPLICATION_TYPE_READABLE
	if got, plain := b.hear(0, a), b.hear(0, secondary("none")); !proto.Equal(got, plain) {
		t.Errorf("the agent gets %v", got)
	}
	for _, a.Role = range []tarnv1.Role{tarnv1.Role_ROLE_ACTIVE, tarnv1.Role_ROLE_FENCED, tarnv1.Role_ROLE_RELEASING} {
		if b.hear(2*hold, a) != nil {
			t.Errorf("%v is admitted", a.GetRole())
		}
	}
}

func TestHoldBeginsAtTheSnapshotThatWasNewestAHoldTimeAgo(t *testing.T) {
	b := newBox(t, t.TempDir())
	for b.head = 1; b.head <= 100*24; b.head++ { // one an hour
		b.hear(time.Hour, secondary("none"))
		if from, latest := b.Hold("r").From, zfs.GUID(max(b.head, 30*24)-30*24); from > latest || from+25 < latest {
			t.Fatalf("with snapshot %d the hold begins at %d", b.head, from)
		}
	}
}

func TestBackupsAndNotificationsOfAQuarter(t *testing.T) {
	dir := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		b, told := newBox(t, dir), []string{}
		w := &watch{Guard: b.Guard, started: time.Now(), tell: func(_ context.Context, _ string, began, ended []*tarnv1.Problem) error {
			told = append(told, append(began, ended...)[0].GetText())
			return nil
		}}
		pass := func(d time.Duration, a *tarnv1.Assignment) {
			for range d / backupEvery {
				if <-time.After(backupEvery); a != nil {
					b.hear(time.Since(b.now), a)
				}
				read := func(_ context.Context, req *tarnv1.ReadBackupRequest) (*tarnv1.ReadBackupResponse, error) {
					return &tarnv1.ReadBackupResponse{Data: []byte(a.GetRole().String()), Last: req.GetPiece() == 1}, nil
				}
				if w.notify(t.Context()) != nil || b.backUp(t.Context(), read) != nil {
					t.Fatal("a backup or a notification fails")
				}
			}
		}
		if err := os.WriteFile(filepath.Join(dir, notifyFile), nil, 0o600); err != nil {
			t.Fatal(err)
		}
		pass(40*day, secondary("none"))
		pass(40*day, deletion())
		pass(4*day, nil)
		pass(day, deletion())
		data, _ := os.ReadFile(BackupPath(dir, b.ledger.Replicas["r"].Backup))
		if n := len(b.backups()); n < 25 || n > 40 || string(data) != strings.Repeat("ROLE_SECONDARY", 2) {
			t.Errorf("%d backups are kept, and the last that knows the replica has %q", n, data)
		}
		if told = slices.Compact(told); len(told) != 3 || !strings.Contains(told[0], "deletion") || !strings.Contains(told[1], "silent") {
			t.Errorf("the notifications are %q", told)
		}
	})
}

func TestRecoveredPolicyKeepsAllThatTheRulesKeep(t *testing.T) {
	newDir := t.TempDir
	rapid.Check(t, func(t *rapid.T) {
		b := newBox(t, newDir())
		for _, keep := range rapid.SliceOfN(rapid.SampledFrom([]string{"1h:all", "48h:1h,30d:1d", "90d:1d,365d:30d", "30d:5h", "4w:1w", "none"}), 1, 4).Draw(t, "policies") {
			b.hear(time.Hour, secondary(keep))
		}
		for _, e := range b.ledger.Replicas {
			if len(e.Rules) == 0 {
				continue
			}
			if _, err := extraspec.ParseKeep(e.policy()); err != nil {
				t.Fatalf("%v gives %q: %v", e.Rules, e.policy(), err)
			}
			got := secondary(e.policy()).GetKeep().GetRules()
			for _, r := range e.Rules {
				if !slices.ContainsFunc(got, func(k *tarnv1.KeepRule) bool {
					return r.coveredBy(Rule{k.GetUpTo().AsDuration(), k.GetEvery().AsDuration()})
				}) {
					t.Fatalf("%q lacks %v", e.policy(), r)
				}
			}
		}
	})
}

func TestRuleForNamesEndsAfterTheHoldTime(t *testing.T) {
	b, without := newBox(t, t.TempDir()), secondary("30d:1d")
	b.hear(0, secondary("30d:1d,keep:before-"))
	b.hear(day, without)
	b.boot()
	if got := b.hear(hold-time.Second, without).GetKeep().GetPrefixes(); len(got) != 1 || len(b.Report()) != 1 {
		t.Errorf("within the hold time it has %v, and reports %v", got, b.Report())
	}
	if got := b.ledger.Replicas["r"].policy(); got != "30d:1d,keep:before-" {
		t.Errorf("a recovery gives the copy the policy %q", got)
	}
	if got := b.hear(time.Second, without).GetKeep().GetPrefixes(); len(got) != 0 {
		t.Errorf("after the hold time it has %v", got)
	}
}

func TestStoppedCopyIsNotedUntilItIsTakenUpAgain(t *testing.T) {
	b, labelled := newBox(t, t.TempDir()), secondary("90d:1d")
	labelled.Label = &tarnv1.CopyLabel{Name: "home", Path: "/home"}
	b.hear(0, labelled)
	b.Admit(b.now, nil, nil)
	b.Drop()
	if b.boot(); len(b.ledger.Stopped()) != 1 || !b.ledger.Dropped {
		t.Fatalf("after a restart: %+v", b.ledger)
	}
	if b.hear(time.Hour, secondary("90d:1d")); b.ledger.Dropped || len(b.ledger.Stopped()) != 1 || b.ledger.Stopped()[0].label().GetPath() != "/home" {
		t.Fatalf("an assignment from an old backup has changed the record: %+v", b.ledger)
	}
	if b.hear(time.Hour, labelled); len(b.ledger.Stopped()) != 0 || b.Hold(labelled.GetReplicaId()).From != 0 {
		t.Errorf("it is not taken up with a full hold time: %+v", b.ledger)
	}
}

func TestHomeCannotDisguiseACopy(t *testing.T) {
	b, a := newBox(t, t.TempDir()), secondary("90d:1d")
	a.Label = &tarnv1.CopyLabel{Name: "home"}
	b.hear(0, a)
	a.Label = &tarnv1.CopyLabel{Name: "home", GroupId: "g", MemberName: "m"}
	b.hear(time.Hour, a)
	a.Offsite = &tarnv1.Offsite{LentGuid: 1}
	if got := b.hear(time.Hour, a); got != nil || len(b.ledger.Stopped()) != 1 {
		t.Errorf("the agent gets %v, and %d copies count as stopped", got, len(b.ledger.Stopped()))
	}
}

func TestWorkerLearnsTheSettingsOfItsMember(t *testing.T) {
	a := secondary("90d:1d")
	a.Label, a.Settings = &tarnv1.CopyLabel{Name: "srv/hr"}, &tarnv1.OwnSettings{Specs: map[string]string{"tarn:inherit_access": "false"}}
	if got := newBox(t, t.TempDir()).hear(0, a); len(got.GetSettings().GetSpecs()) != 1 {
		t.Errorf("a recovery would open the member: %v", got)
	}
}

func TestWorkerLearnsTheNameOfItsSource(t *testing.T) {
	a := secondary("90d:1d")
	a.Label = &tarnv1.CopyLabel{Name: "photos", Dataset: "home/photos"}
	if got := newBox(t, t.TempDir()).hear(0, a); got.GetLabel().GetDataset() != "home/photos" {
		t.Errorf("it cannot choose an offer: %v", got)
	}
}

func TestCopyWhoseDeletionFailsStaysInTheLedger(t *testing.T) {
	b := newBox(t, t.TempDir())
	b.hear(0, secondary("90d:1d"))
	b.hear(0, deletion())
	b.cfg.Report = func(string) *tarnv1.ReplicaReport { return &tarnv1.ReplicaReport{Error: &tarnv1.ReplicaError{}} }
	if b.hear(hold, deletion()) == nil {
		t.Fatal("the deletion is not due")
	}
	if b.Admit(b.now, nil, nil); b.ledger.Replicas["r"] == nil || b.ledger.Replicas["r"].Left.IsZero() {
		t.Errorf("%+v", b.ledger)
	}
}
