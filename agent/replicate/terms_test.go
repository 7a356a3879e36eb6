package replicate

import (
	"context"
	"errors"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"tarn/agent/inventory"
	"tarn/agent/naming"
	"tarn/agent/retention"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/zfs"
)

// term is a change of a usual state, and the answer that a question then gets.
type term struct {
	name   string
	change func(*state)
	want   bool
}

// checkTerms asks about a copy in epoch 3, which usual has changed.
func checkTerms(t *testing.T, usual func(*state), ask func(*state) bool, all []term) {
	t.Helper()
	for _, term := range all {
		s := stateFor(tarnv1.Role_ROLE_SECONDARY, 3, inventory.Marks{Role: inventory.RoleReplica, Epoch: 3}, usual)
		if s.l.share, s.l.replica = "s", "r"; term.change != nil {
			term.change(s)
		}
		if got := ask(s); got != term.want {
			t.Errorf("%s: %t", term.name, got)
		}
	}
}

var takeover = time.Unix(1_800_000_000, 0)

// asFormerOwner gives a copy the snapshot 2, which it took before another replica took over at snapshot 1.
func asFormerOwner(s *state) {
	s.a.Lineage = []*tarnv1.LineageEntry{{Epoch: 2, OwnerReplicaId: "r"}, {Epoch: 3, OwnerReplicaId: "src", BaseGuid: 1, At: timestamppb.New(takeover)}}
	s.f.versions, s.f.received = append(s.f.versions, version(2, "tarn.s.2.2", 0)), retention.Periods{}.Begin(2)
}

func lastIs(name string, sinceTakeover time.Duration) func(*state) {
	return func(s *state) { s.f.versions[1].Name, s.f.versions[1].Creation = name, takeover.Add(sinceTakeover) }
}

func TestTermsOfAForkThatMayBeEmpty(t *testing.T) {
	received := func(s *state) { s.a.Lineage, s.f.received = nil, retention.Always }
	checkTerms(t, asFormerOwner, func(s *state) bool { return s.forkMayBeEmpty(new(zfs.GUID(1))) }, []term{
		{"a former owner's periodic snapshot", nil, true},
		{"its sealed head", lastIs(naming.DivergentPrefix+"2", 0), true},
		{"a user's snapshot", lastIs(naming.UserPrefix+"u", 0), false},
		{"another tool's, from after the takeover", lastIs("hourly", time.Second), true},
		{"from before it", lastIs("hourly", -time.Second), false},
		{"a marked state from after it", lastIs("consistent.2027-01-15_08-00-01Z", time.Second), false},
		{"from after an earlier takeover", func(s *state) { lastIs("hourly", time.Second)(s); s.a.Lineage[1].Epoch = 2 }, false},
		{"a takeover without a time", func(s *state) { lastIs("hourly", time.Second)(s); s.a.Lineage[1].At = nil }, false},
		{"one that an off-site host has taken in", func(s *state) { s.f.taken = 2 }, false},
		{"it has been found to have changes", func(s *state) { s.forkStays = true }, false},
		{"on an owner", asOwner, false},
		{"no later snapshot", func(s *state) { s.f.versions = s.f.versions[:1] }, false},
		{"it never was the owner", func(s *state) { s.a.Lineage = s.a.Lineage[1:] }, false},
		{"off-site", func(s *state) { s.a.Offsite = &tarnv1.Offsite{} }, false},
		{"its log is yet to be read", func(s *state) { s.opened = false }, true},
		{"that needs a key", func(s *state) { s.opened, s.f.ds.Encrypted = false, true }, false},
		{"or a mountpoint", func(s *state) { s.opened, s.f.ds.Mountpoint = false, "" }, false},
		{"it was read with the key", func(s *state) { s.f.ds.Encrypted = true }, true},
		{"a received snapshot", received, true},
		{"the same before it is marked as a copy", func(s *state) { received(s); s.f.marks.Role = inventory.RoleFenced }, false},
		{"the same after it was taken in", func(s *state) { received(s); s.f.taken = 2 }, false},
	})
}

func TestTermsOfUnsentWrites(t *testing.T) {
	usual := func(s *state) { asFormerOwner(s); s.a.Role, s.a.KeepUnsent = tarnv1.Role_ROLE_DELETING, true }
	markedAsOwner := func(epoch uint64, owner string) func(*state) {
		return func(s *state) {
			s.f.marks.Role, s.f.marks.Epoch, s.a.Lineage[1].OwnerReplicaId = inventory.RolePrimary, epoch, owner
		}
	}
	follows := func(name string) func(*state) {
		return func(s *state) { s.f.versions = append(s.f.versions, version(3, name, 0)) }
	}
	checkTerms(t, usual, (*state).unsent, []term{
		{"a snapshot after the takeover's base", nil, true},
		{"a person gives it up", func(s *state) { s.a.KeepUnsent = false }, false},
		{"it is that base", func(s *state) { s.a.Lineage[1].BaseGuid = 2 }, false},
		{"an orphan lies below", func(s *state) { s.a.Lineage[1].BaseGuid, s.orphanBelow = 2, true }, true},
		{"it has followed since", follows("tarn.s.3.1"), false},
		{"only another tool has added one", follows("hourly"), true},
		{"the whole share goes", func(s *state) { s.a.Lineage = nil }, false},
		{"the leader compares", func(s *state) { s.a.RemovalCheck = &tarnv1.RemovalCheck{} }, false},
		{"but not a sealed head", func(s *state) { s.a.RemovalCheck = &tarnv1.RemovalCheck{}; lastIs(naming.DivergentPrefix+"2", 0)(s) }, true},
		{"a copy without periods", func(s *state) { s.f.received = nil }, false},
		{"a demoted owner without them", func(s *state) { s.f.received, s.f.marks.Role = nil, inventory.RoleFenced }, true},
		{"the present owner", markedAsOwner(3, "r"), false},
		{"the same without a lineage", func(s *state) { markedAsOwner(3, "r")(s); s.a.Lineage = nil }, false},
		{"the owner of an earlier epoch", markedAsOwner(2, "r"), true},
		{"of a voided one", markedAsOwner(3, "src"), true},
	})
}

func TestTermsOfASnapshotList(t *testing.T) {
	var failed error
	listed := func(s *state) *zfs.History {
		w := &Worker{s: *s, failures: map[kind]*failure{}}
		if failed != nil {
			w.failures[doIdle], failed = &failure{err: failed}, nil
		}
		return w.listable()
	}
	looked := func(s *state) { s.looked = true }
	checkTerms(t, looked, func(s *state) bool { return listed(s) != nil }, []term{
		{"a copy is known", nil, true},
		{"before the first look", func(s *state) { s.looked = false }, false},
		{"after one that failed", func(*state) { failed = errors.New("hung") }, false},
		{"under another name", func(s *state) { s.f.away = "p/elsewhere" }, false},
		{"half put aside", func(s *state) { s.f.moved = &zfs.Dataset{} }, false},
	})
	if list := (&Worker{}).snapshotList(); list != nil {
		t.Errorf("before the first look it reports %v", list)
	}
	checkTerms(t, looked, func(s *state) bool { return len(*listed(s)) > 0 }, []term{
		{"a copy has snapshots", nil, true},
		{"its dataset is missing", func(s *state) { s.f.ds = nil }, false},
		{"it is another share's", func(s *state) { s.f.marks.Share = "other" }, false},
		{"it is gone", func(s *state) { s.gone = true }, false},
		{"a brick has only its own", func(s *state) { s.a.ReplicationType = tarnv1.ReplicationType_REPLICATION_TYPE_WRITABLE }, false},
	})
}

func TestTermsOfANewChallenge(t *testing.T) {
	usual := func(s *state) {
		s.a.RemovalCheck, s.challenge = &tarnv1.RemovalCheck{}, challenge{number: 2, made: takeover, newest: 1}
	}
	checkTerms(t, usual, func(s *state) bool {
		s.renewChallenge(takeover)
		return s.challenge.number != 2
	}, []term{
		{"nothing has changed", nil, false},
		{"a new snapshot", func(s *state) { s.f.versions = append(s.f.versions, version(2, "hourly", 0)) }, true},
		{"a write", func(s *state) { s.f.ds.Written = 1 }, true},
		{"the same without a check", func(s *state) { s.f.ds.Written, s.a.RemovalCheck = 1, nil }, false},
		{"the same on an owner", func(s *state) { s.f.ds.Written, s.f.marks.Role = 1, inventory.RolePrimary }, false},
		{"its own destruction of the newest snapshot", func(s *state) { s.f.ds.Written, s.challenge.newest = 1, 2 }, false},
		{"and of all", func(s *state) { s.f.ds.Written, s.f.versions, s.challenge.newest = 1, nil, 0 }, false},
	})
}

func TestTermsOfTheReturnOfChildren(t *testing.T) {
	usual := func(s *state) { placeIt(s); s.a.GroupId, s.f.carrier = "g", "p/aside" }
	reunites := func(s *state) bool {
		for _, r := range rebaseRules(s) {
			if r.act.kind == doReunite {
				return r.when
			}
		}
		return false
	}
	checkTerms(t, func(s *state) { s.f.ds.User = map[string]zfs.Property{}; usual(s) }, reunites, []term{
		{"a member whose children are aside", nil, true},
		{"none are", func(s *state) { s.f.carrier = "" }, false},
		{"it has no dataset yet", func(s *state) { s.f.ds = nil }, false},
		{"that is another share's", func(s *state) { s.f.marks.Share = "other" }, false},
		{"it is in no tree", func(s *state) { s.a.GroupId = "" }, false},
		{"it is not claimed", func(s *state) { s.place.granted = false }, false},
	})
}

func TestTermsOfAClosedOwner(t *testing.T) {
	checkTerms(t, asOwner, (*state).closed, []term{
		{"unmounted and read-only", nil, true},
		{"without a dataset", func(s *state) { s.f.ds = nil }, false},
		{"the source of a backup", func(s *state) { s.a.Backup = tarnv1.BackupPart_BACKUP_PART_SOURCE }, false},
		{"with a lease", func(s *state) { s.lease = true }, false},
		{"mounted", func(s *state) { s.f.ds.Mounted = true }, false},
		{"writable", func(s *state) { s.f.ds.ReadOnly = false }, false},
		{"its log is yet to be read", func(s *state) { s.opened = false }, false},
	})
}

func TestTermsOfAHeadThatServesAsTheFinalSnapshot(t *testing.T) {
	usual := func(s *state) { asOwner(s); s.a.Role, s.a.ReusesHead = tarnv1.Role_ROLE_FENCED, true }
	checkTerms(t, usual, (*state).final, []term{
		{"an unchanged dataset", nil, true},
		{"the leader wants a new one", func(s *state) { s.a.ReusesHead = false }, false},
		{"its log is yet to be read", func(s *state) { s.opened = false }, false},
		{"it is written", func(s *state) { s.f.ds.Written = 1 }, false},
		{"the head is another tool's", func(s *state) { s.f.versions[0].Name = "hourly" }, false},
	})
}

// answering is a ZFS that has any snapshot and hold that it is asked for.
type answering struct {
	Engine
	snapshot zfs.Version
	hold     string
}

func (answering) Snapshot(context.Context, ...string) error { return nil }

func (e answering) Named(context.Context, ...string) ([]zfs.Version, error) {
	return []zfs.Version{e.snapshot}, nil
}

func (e answering) Holds(context.Context, string) ([]zfs.Hold, error) {
	return []zfs.Hold{{Tag: e.hold}}, nil
}

func TestFinalSnapshotOfAnotherDatasetDoesNotCount(t *testing.T) {
	for owner, counts := range map[string]bool{"r": true, "renamed": false} {
		w := &Worker{s: *stateFor(tarnv1.Role_ROLE_FENCED, 3, inventory.Marks{Role: inventory.RolePrimary}, nil), catalog: inventory.Catalog{Replica: "r"}}
		w.cfg = Config{Team: &Team{}, Engine: answering{snapshot: zfs.Version{GUID: 2, Owner: owner}}}
		if err := w.finalSnapshot(t.Context()); (err == nil) != counts {
			t.Errorf("a snapshot of %s: %v", owner, err)
		}
	}
}

func TestOnlyTheHoldOfAnotherProgramKeepsACopy(t *testing.T) {
	for tag, keeps := range map[string]bool{"backup": true, naming.HoldLast + "r": false, naming.HoldDivergent: false, ".send-1-0": false} {
		w := &Worker{cfg: Config{Engine: answering{hold: tag}}}
		if held := w.heldSnapshot(t.Context(), zfs.History{version(1, "a", 1)}); (held != "") != keeps {
			t.Errorf("%s holds %q", tag, held)
		}
	}
}

func TestTermsOfAnEmptyContainer(t *testing.T) {
	const emptyBytes = 24 << 10
	var unknown error
	usual := func(s *state) {
		s.f.ds, unknown = &zfs.Dataset{Name: "p/r/child", CanMount: "off", Referenced: emptyBytes}, nil
	}
	hasFiles := func(s *state) { s.f.ds.Referenced *= 2 }
	checkTerms(t, usual, func(s *state) bool {
		return isEmptyContainer(*s.f.ds, func() (zfs.Dataset, error) { return zfs.Dataset{Referenced: emptyBytes}, unknown })
	}, []term{
		{"it was never mounted", nil, true},
		{"it is mounted", func(s *state) { s.f.ds.Mounted = true }, false},
		{"it has files", hasFiles, false},
		{"that need no copy", func(s *state) {
			hasFiles(s)
			s.f.ds.User = zfs.Properties{naming.Exclude: {Value: naming.ExcludeFiles, Source: zfs.SourceLocal}}
		}, true},
		{"its snapshots have some", func(s *state) { s.f.ds.SnapshotsUsed = 1 }, false},
		{"the size of an empty one is unknown", func(*state) { unknown = errors.New("hung") }, false},
	})
}

func TestTermsOfACoverThatIsLifted(t *testing.T) {
	usual := func(s *state) {
		asOwner(s)
		s.f.ds.User = zfs.Properties{}
		placeIt(s)
		s.a.GroupId, s.a.MemberName, s.f.ds.Mounted = "g", "m", true
	}
	checkTerms(t, usual, (*state).mayBeCovered, []term{
		{"a mounted member", nil, true},
		{"an unmounted one", func(s *state) { s.f.ds.Mounted = false }, false},
		{"a single share", func(s *state) { s.a.GroupId, s.a.MemberName = "", "" }, false},
		{"the member of a backup", func(s *state) { s.a.Backup = tarnv1.BackupPart_BACKUP_PART_SOURCE }, false},
	})
}
