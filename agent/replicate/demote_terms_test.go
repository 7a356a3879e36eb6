package replicate

import (
	"context"
	"errors"
	"testing"

	"tarn/agent/naming"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/zfs"
)

func demoted(s *state) {
	demoting(s)
	markFenced(s)
	s.f.versions[0].Name = naming.Final(3, takeover)
}

func TestStepsOfADemotion(t *testing.T) {
	checkSteps(t, demoting, []nextStep{
		{"the marks will make it read-only", mishap("writable"), doFinal},
		{"unless they fail", together(mishap("writable"), fails(doMark)), doReadOnly},
		{"the export of a destroyed dataset ends", together(mishap("destroyed"), mishap("perhaps exported")), doUnexport},
		{"one search may have missed it", together(mishap("missing"), mishap("perhaps exported")), doIdle},
	})
}

func TestTermsOfAnAcknowledgedDemotion(t *testing.T) {
	checkTerms(t, demoted, (*state).acked, []term{
		{"it is complete", nil, true},
		{"it is writable", mishap("writable"), false},
		{"it is mounted", mishap("mounted"), false},
		{"it has to be read again", func(s *state) { s.touched = true }, false},
		{"a stream is arriving", mishap("pulling"), false},
		{"a copy without a dataset has none", func(s *state) { s.a.Role, s.f.ds, s.f.missed = tarnv1.Role_ROLE_SECONDARY, nil, 2 }, false},
	})
}

func TestTermsOfAStoppedOwner(t *testing.T) {
	checkTerms(t, demoting, (*state).stopped, []term{
		{"unexported and unmounted", nil, true},
		{"it is not demoted", asOwner, false},
		{"it may be exported", mishap("perhaps exported"), false},
		{"it is writable", mishap("writable"), true},
		{"its canmount was changed", mishap("with canmount=off"), true},
		{"both", together(mishap("writable"), mishap("with canmount=off")), false},
	})
}

func TestTermsOfAnEncryptedHeadThatServesAsTheFinalSnapshot(t *testing.T) {
	usual := together(demoting, lockIt, func(s *state) { s.a.ReusesHead = true })
	checkTerms(t, usual, (*state).final, []term{
		{"its own key may have changed", nil, false},
		{"it has the key of its pool", func(s *state) { s.a.Encrypted, s.f.ds.EncryptionRoot = false, "p" }, true},
		{"the demotion has accepted it", markFenced, true},
	})
}

// replaying is a ZFS whose intent log has some bytes.
type replaying struct {
	Engine
	logged             int64
	mountErr, namedErr error
	final              zfs.GUID
	snapshots          int
}

func (e *replaying) Mount(context.Context, string) error { return e.mountErr }

func (*replaying) Unmount(context.Context, string, bool) error { return nil }

func (e *replaying) Dataset(context.Context, string) (zfs.Dataset, error) {
	return zfs.Dataset{Written: e.logged}, nil
}

func (e *replaying) Snapshot(context.Context, ...string) error {
	e.snapshots++
	return nil
}

func (e *replaying) Named(context.Context, ...string) ([]zfs.Version, error) {
	if e.namedErr != nil {
		return nil, e.namedErr
	}
	return []zfs.Version{{GUID: e.final}}, nil
}

func TestFinalSnapshotFollowsTheIntentLog(t *testing.T) {
	hung := errors.New("hung")
	for name, c := range map[string]struct {
		engine    replaying
		snapshots int
		err       error
	}{
		"the log has writes":              {engine: replaying{logged: 1, final: 2}, snapshots: 1},
		"it has none, so the head serves": {engine: replaying{final: 2}},
		"it cannot be read":               {engine: replaying{mountErr: hung, final: 2}, err: hung},
		"the snapshot cannot be read":     {engine: replaying{logged: 1, namedErr: hung}, snapshots: 1, err: hung},
		"the snapshot is gone at once":    {engine: replaying{logged: 1}, snapshots: 1, err: zfs.ErrNotExist},
	} {
		s, _ := varied(variation{apply: demoting})
		s.opened, s.a.ReusesHead = false, true
		w := &Worker{s: *s, l: s.l, cfg: Config{Team: &Team{}, Engine: &c.engine}}
		if err := w.finalSnapshot(t.Context()); !errors.Is(err, c.err) || c.engine.snapshots != c.snapshots {
			t.Errorf("%s: %d snapshots, %v", name, c.engine.snapshots, err)
		}
	}
}
