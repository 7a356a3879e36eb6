package assignment

import (
	"testing"

	"tarn/internal/extraspec"
	tarnv1 "tarn/proto/tarn/v1"
)

func ownersRequest() []*tarnv1.LeaseShare {
	return []*tarnv1.LeaseShare{{ShareId: "s", ReplicaId: "a", Epoch: 3}}
}

func TestOnlyTheOwnerOfAnActiveShareGetsALease(t *testing.T) {
	for name, c := range map[string]struct {
		change func(*records)
		want   bool
	}{
		"as usual":                {nil, true},
		"a backup":                {func(rs *records) { rs.share.ExtraSpecs = map[string]string{extraspec.BackupKey: "true"} }, false},
		"a deleted replica":       {func(rs *records) { delete(rs.replicas, "a") }, false},
		"one on another host":     {func(rs *records) { rs.replicas["a"].HostId = "hb" }, false},
		"a copy":                  {func(rs *records) { rs.share.Fencing.OwnerReplicaId = "b" }, false},
		"an owner that must go":   {func(rs *records) { rs.share.Mirror = &tarnv1.Mirror{OwnerLeaving: true} }, false},
		"an outdated epoch":       {func(rs *records) { rs.share.Fencing.Epoch++ }, false},
		"during a promotion":      {func(rs *records) { rs.share.Fencing.Phase = phaseOff }, false},
		"after a restore":         {func(rs *records) { rs.share.Fencing.NewerEpoch = 5 }, false},
		"a member":                {(*records).join, true},
		"one whose group is held": {func(rs *records) { rs.join(); rs.group.Fencing.Phase = phaseOff }, false},
	} {
		granted, revoked := Entitled(viewAfter(t, c.change), "ha", ownersRequest())
		if (len(granted) == 1) != c.want || (len(revoked) == 1) == c.want {
			t.Errorf("%s: granted %v, revoked %v", name, granted, revoked)
		}
	}
}

func TestAGrantHasTermsOnlyOnTheHostThatGetsPledges(t *testing.T) {
	pledging := &tarnv1.Pledging{Version: "v"}
	member := func(rs *records) {
		rs.join()
		rs.group.Fencing.Pledging = pledging
	}
	for name, c := range map[string]struct {
		change func(*records)
		want   bool
	}{
		"without pledges":            {nil, false},
		"with pledges":               {func(rs *records) { rs.share.Fencing.Pledging = pledging }, true},
		"with those of its group":    {member, true},
		"a member that stays behind": {func(rs *records) { member(rs); rs.group.Fencing.OwnerReplicaId = "gb" }, false},
	} {
		granted, _ := Entitled(viewAfter(t, c.change), "ha", ownersRequest())
		if len(granted) != 1 || (granted[0].GetTerms() != nil) != c.want {
			t.Errorf("%s: granted %v", name, granted)
		}
	}
}

func TestARevisionRenewsOnlyRightsThatEndWithAnAssignment(t *testing.T) {
	for name, c := range map[string]struct {
		change func(*records)
		want   bool
	}{
		"an ordinary share":            {nil, true},
		"a member beside its group":    {(*records).join, true},
		"a member away from its group": {func(rs *records) { rs.join(); delete(rs.replicas, "ga") }, false},
	} {
		view := viewAfter(t, c.change)
		if revision := Revision(view, "ha", ownersRequest()); Unchanged(view, "ha", revision) != c.want {
			t.Errorf("%s: the revision is %x", name, revision)
		}
	}
	if Unchanged(viewAfter(t, nil), "unknown", nil) {
		t.Error("an unknown host renews without a revision")
	}
}
