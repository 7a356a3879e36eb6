package replicate

import (
	"context"
	"slices"
	"testing"
	"time"

	"tarn/agent/barrier"
	"tarn/agent/inventory"
	"tarn/agent/properties"
	"tarn/agent/retention"
	"tarn/agent/stream"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/zfs"
)

func TestPromotedCopyWantsItsBarrierUntilItMatchesIt(t *testing.T) {
	noted := zfs.Properties{zfs.PropBarrier: {Value: "/tank/ann", Source: zfs.SourceLocal}}
	for found, lacks := range map[string]string{"": "/tank/ann", "7/usb/ann": "/tank/ann", "/usb/ann": ""} {
		s := stateFor(tarnv1.Role_ROLE_ACTIVE, 3, inventory.Marks{Role: inventory.RolePrimary}, nil)
		s.l.place, s.place.found, s.f.ds.User, s.barrier = "usb/ann/docs", "/usb/ann/docs", noted, barrier.Parse(found)
		if s.lackedBarrier() != lacks || s.barrierIsSpent() != (lacks == "") {
			t.Errorf("behind %q it lacks %q, and its note is spent: %t", found, s.lackedBarrier(), s.barrierIsSpent())
		}
		if told := publishedBarrier(noted, found); barrier.Parse(told).Dir == "" || barrier.Parse(told).Group != "" {
			t.Errorf("behind %q its copies need only %q", found, told)
		}
	}
}

func TestOnlyANamesakeOfTheBarrierIsClosed(t *testing.T) {
	for place, want := range map[string]bool{"usb/ann/docs": true, "usb/ann/work/docs": true, "usb/copies/docs": false, "ann/docs": false} {
		s := stateFor(tarnv1.Role_ROLE_SECONDARY, 3, inventory.Marks{}, nil)
		s.l.place, s.props.share.Values = place, properties.Values{zfs.PropBarrier: "/tank/ann"}
		if s.mirrorsBarrier() != want {
			t.Errorf("%s: %t", place, !want)
		}
	}
}

func TestRemovalOfAnAdvisedMarkIsNoticed(t *testing.T) {
	for _, mark := range []string{zfs.PropBarrier, properties.LeftQuotaMark} {
		marked := zfs.Dataset{User: zfs.Properties{mark: {Value: "x", Source: zfs.SourceLocal}}}
		w := &Worker{}
		w.s.f.ds = &marked
		if w.differs(marked, time.Now()) || !w.differs(zfs.Dataset{}, time.Now()) {
			t.Error(mark)
		}
	}
}

// enclosedSource is the source of a share that lies below a closed member.
type enclosedSource struct{ Source }

func (enclosedSource) Properties(context.Context, stream.Request) (stream.Properties, error) {
	return stream.Properties{Values: properties.Values{zfs.PropEnclosure: "/tank/users/ann"}}, nil
}

func TestOnlyARecoveryWantsTheEnclosure(t *testing.T) {
	for recovering, lacks := range map[bool]string{true: "/tank/users/ann", false: ""} {
		s := stateFor(tarnv1.Role_ROLE_SECONDARY, 3, inventory.Marks{}, nil)
		s.l.place, s.place.found, s.a.Recovering = "tank/mail", "/tank/mail", recovering
		w := &Worker{cfg: Config{Source: enclosedSource{}}, assigned: s.a}
		answer, err := w.askProperties(t.Context(), stream.Request{})
		if err != nil {
			t.Fatal(err)
		}
		s.props.take(*answer, "src", time.Now())
		if noted := s.props.change.Set[zfs.PropBarrier]; s.lackedBarrier() != lacks || noted != lacks {
			t.Errorf("in a recovery: %t; it lacks %q, and notes %q", recovering, s.lackedBarrier(), noted)
		}
		if s.place.nested = true; s.tooOpen() {
			t.Error("a member inside another one needs a barrier of its own")
		}
	}
}

func TestOwnerNotesItsEnclosureWhileItIsMounted(t *testing.T) {
	dir := t.TempDir() + "/share"
	closed := barrier.Above(dir).String()
	for name, c := range map[string]struct {
		dir     string
		mounted bool
		noted   zfs.Property
		due     bool
	}{
		"a closed way":         {dir, true, zfs.Property{}, true},
		"it is noted":          {dir, true, zfs.Property{Value: closed, Source: zfs.SourceLocal}, false},
		"by the member above":  {dir, true, zfs.Property{Value: closed, Source: zfs.SourceInherited}, false},
		"it has been opened":   {"/share", true, zfs.Property{Value: closed, Source: zfs.SourceLocal}, true},
		"it cannot be seen":    {"/share", false, zfs.Property{Value: closed, Source: zfs.SourceLocal}, false},
		"the parent's is left": {"/share", true, zfs.Property{Value: closed, Source: zfs.SourceInherited}, false},
	} {
		w := &Worker{s: *stateFor(tarnv1.Role_ROLE_ACTIVE, 3, inventory.Marks{Role: inventory.RolePrimary}, nil)}
		w.s.f.ds = &zfs.Dataset{Mountpoint: c.dir, Mounted: c.mounted, User: zfs.Properties{zfs.PropEnclosure: c.noted}}
		if w.findBarrier(); w.s.enclosureDue() != c.due {
			t.Errorf("%s: it is due: %t", name, !c.due)
		}
	}
}

func TestNoteOfADatasetThatWasAdoptedInUseStopsNothing(t *testing.T) {
	usual := func(s *state) {
		asOwner(s)
		s.f.ds.Mounted, s.f.ds.User = true, zfs.Properties{zfs.PropBarrier: {Value: "/tank/ann", Source: zfs.SourceLocal}}
		placeIt(s)
	}
	checkTerms(t, usual, (*state).barrierIsSpent, []term{
		{"it was mounted", nil, true},
		{"it was not", func(s *state) { s.f.ds.Mounted = false }, false},
		{"it was promoted", func(s *state) { s.f.received = retention.Always.End(1) }, false},
	})
}

func TestPromotedCopyIsMountedOnlyBehindItsBarrier(t *testing.T) {
	for found, mounts := range map[string]bool{"": false, "/usb/ann": true} {
		s := stateFor(tarnv1.Role_ROLE_ACTIVE, 3, inventory.Marks{Role: inventory.RolePrimary, Epoch: 3}, func(s *state) {
			s.f.ds.User = zfs.Properties{zfs.PropBarrier: {Value: "/tank/ann", Source: zfs.SourceLocal}}
			s.lease, s.held, s.f.ds.ReadOnly, s.barrier = true, true, false, barrier.Parse(found)
			placeIt(s)
		})
		i := slices.IndexFunc(serveRules(s), func(r rule) bool { return r.when })
		if got := serveRules(s)[i].act.kind; (got == doMount) != mounts {
			t.Errorf("behind %q it does %q", found, got)
		}
	}
}
