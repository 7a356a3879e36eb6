package replicate

import (
	"slices"
	"testing"
	"time"

	"tarn/agent/barrier"
	"tarn/agent/inventory"
	"tarn/agent/properties"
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

func TestOnlyARecoveryWantsTheEnclosure(t *testing.T) {
	for recovering, lacks := range map[bool]string{true: "/tank/users/ann", false: ""} {
		s := stateFor(tarnv1.Role_ROLE_SECONDARY, 3, inventory.Marks{}, nil)
		s.l.place, s.place.found, s.a.Recovering = "tank/mail", "/tank/mail", recovering
		s.props.share.Values = properties.Values{zfs.PropEnclosure: "/tank/users/ann"}
		if s.lackedBarrier() != lacks {
			t.Errorf("in a recovery: %t; it lacks %q", recovering, s.lackedBarrier())
		}
		if s.place.nested = true; s.tooOpen() {
			t.Error("a member inside another one needs a barrier of its own")
		}
	}
}

func TestOwnerKeepsItsEnclosureWhileItIsUnmounted(t *testing.T) {
	closed := t.TempDir()
	w := &Worker{s: *stateFor(tarnv1.Role_ROLE_ACTIVE, 3, inventory.Marks{Role: inventory.RolePrimary}, nil)}
	told := func() string {
		values := properties.Values{zfs.PropEnclosure: "/noted"}
		w.findBarrier()
		w.addBarriers(values, nil)
		return values[zfs.PropEnclosure]
	}
	want := barrier.Above(closed + "/share").String()
	if w.s.f.ds.Mountpoint, w.s.f.ds.Mounted = closed+"/share", false; told() != "/noted" {
		t.Errorf("before its mount it tells %q", told())
	}
	if w.s.f.ds.Mounted = true; told() != want || want == "" {
		t.Errorf("it tells %q, want %q", told(), want)
	}
	if w.s.f.ds.Mountpoint, w.s.f.ds.Mounted = "/share", false; told() != want {
		t.Errorf("after its unmount it tells %q", told())
	}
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
