package lease

import (
	"maps"
	"reflect"
	"slices"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	tarnv1 "tarn/proto/tarn/v1"
)

// pledgedTerms are those of a share whose lease one copy can extend.
func pledgedTerms(owner string) Terms {
	return Terms{List: List{owner, "v1"}, Copies: []Copy{{"copy", "host"}}, Duration: span, Wait: span + time.Second}
}

func TestGrantThatWasNotAskedForDoesNotCount(t *testing.T) {
	answer := &tarnv1.RenewLeaseResponse{Granted: []*tarnv1.LeaseShare{{ReplicaId: "other"}}}
	if granted, _, err := (Asked{}).Judge(answer); err != nil || len(granted) > 0 {
		t.Errorf("it gives %v, %v", granted, err)
	}
}

func TestRevocationEndsOnlyTheEpochThatWasAskedFor(t *testing.T) {
	for epoch, stays := range map[uint64]bool{1: true, 2: false} {
		h := NewGrants(margin)
		h.byReplica["a"] = grant{share: share("a", 2), until: span}
		h.Revoke([]*tarnv1.LeaseShare{{ReplicaId: "a"}}, Asked{Shares: map[string]Share{"a": share("a", epoch)}})
		if h.Held("share-a", "a", 2, 0) != stays {
			t.Errorf("after the revocation of epoch %d, epoch 2 is held: %t", epoch, !stays)
		}
	}
}

func TestStandingRightHasNoDeadline(t *testing.T) {
	h := NewGrants(margin)
	h.byReplica["a"] = grant{until: span, standing: true}
	if at, found := h.deadline(0); found {
		t.Errorf("it ends at %s", at)
	}
}

func TestGrantWithoutTermsHasNone(t *testing.T) {
	if got := termsOf(nil, &tarnv1.RenewLeaseResponse{Duration: durationpb.New(span)}); !reflect.DeepEqual(got, Terms{}) {
		t.Errorf("they are %+v", got)
	}
}

func TestRightsThatPassToTheNextAgent(t *testing.T) {
	k := keeperAtRest(t, Config{})
	k.grants.fresh = 1
	k.grants.byReplica = map[string]grant{
		"leased":   {share: share("leased", 1), sent: 1, until: span},
		"pledged":  {share: share("pledged", 1), sent: 1, until: span, terms: pledgedTerms("pledged")},
		"standing": {share: share("standing", 1), standing: true},
		"voided":   {share: share("voided", 1), until: span},
	}
	for leases, want := range map[bool]map[string]time.Duration{
		true:  {"leased": span, "pledged": span, "standing": 0},
		false: {"pledged": 0, "standing": 0},
	} {
		got := map[string]time.Duration{}
		for _, r := range k.Rights(leases) {
			got[r.ReplicaID] = r.Until
		}
		if !maps.Equal(got, want) {
			t.Errorf("with leases %t: %v, want %v", leases, got, want)
		}
	}
}

func TestOnlyAResumedLeaseWithCopiesRestsOnPledges(t *testing.T) {
	for name, c := range map[string]struct {
		right   Right
		pledged bool
		grace   time.Duration
	}{
		"a lease with copies":          {Right{Terms: pledgedTerms("a")}, true, time.Second},
		"a lease without copies":       {Right{}, false, 0},
		"a standing right with copies": {Right{Terms: pledgedTerms("a"), Standing: true}, false, 0},
	} {
		k := keeperAtRest(t, Config{})
		c.right.Share, c.right.Until = share("a", 1), k.config.Clock()+span
		k.Resume(c.right)
		got, _ := k.Right("a")
		if held := k.Held("share-a", "a", 1); !held || got.Pledged != c.pledged || k.Grace() != c.grace {
			t.Errorf("%s: held %t, pledged %t, a grace of %s", name, held, got.Pledged, k.Grace())
		}
	}
}

func TestCopiesAreAskedOnlyForALeaseThatTheyCanExtend(t *testing.T) {
	const stale = time.Minute
	for name, c := range map[string]struct {
		root, member grant
		released     bool
		questions    int
	}{
		"an old lease":                 {questions: 1},
		"a standing right":             {root: grant{standing: true}},
		"a released lease":             {released: true},
		"an old member with copies":    {root: grant{sent: stale}, member: grant{terms: pledgedTerms("root")}, questions: 1},
		"an old member without copies": {root: grant{sent: stale}, member: grant{terms: Terms{List: List{Owner: "root"}}}},
	} {
		h := NewGrants(margin)
		c.root.terms = pledgedTerms("root")
		h.byReplica, h.released = map[string]grant{"root": c.root, "member": c.member}, c.released
		if got := h.Questions(stale)["host"]; len(got) != c.questions {
			t.Errorf("%s: it asks %v", name, got)
		}
	}
}

func TestPledgeCountsOnlyIfItLengthensALease(t *testing.T) {
	const now = time.Minute
	for name, c := range map[string]struct {
		right       grant
		sent, fresh time.Duration
		extends     bool
	}{
		"a new pledge":              {sent: now, extends: true},
		"for a standing right":      {sent: now, right: grant{standing: true}},
		"from before a pause":       {sent: now - 1, fresh: now},
		"no longer than the lease":  {sent: now, right: grant{until: now + span}},
		"with only the margin left": {sent: now + margin - span},
	} {
		h := NewGrants(margin)
		c.right.share, c.right.terms = share("a", 1), pledgedTerms("a")
		h.byReplica["a"], h.fresh = c.right, c.fresh
		h.Pledged(c.right.question(c.right.terms.Copies[0]), c.sent)
		if got := h.Extensions(now); (len(got) > 0) != c.extends {
			t.Errorf("%s: the extensions are %v", name, got)
		}
	}
}

func TestPartialRequestNamesWhatIsLackingOrOutdated(t *testing.T) {
	for name, c := range map[string]struct {
		change func(*Keeper)
		want   []string
	}{
		"a new share":          {func(k *Keeper) { k.Change(nil, []Share{share("new", 1)}) }, []string{"new"}},
		"a share has left":     {func(k *Keeper) { k.Change([]Share{share("single", 1)}, nil) }, nil},
		"new terms of a share": {func(k *Keeper) { k.Refresh("single") }, []string{"single"}},
		"new terms of a group": {func(k *Keeper) { k.Refresh("root") }, []string{"member", "root"}},
	} {
		k := keeperAtRest(t, Config{})
		var shares []Share
		for id, terms := range map[string]Terms{"single": {}, "root": pledgedTerms("root"), "member": pledgedTerms("root")} {
			shares = append(shares, share(id, 1))
			k.Resume(Right{Share: share(id, 1), Until: k.config.Clock() + span, Terms: terms})
		}
		k.Want(shares)
		c.change(k)
		asked, _, _ := k.request(false)
		if got := slices.Sorted(maps.Keys(asked.Shares)); !slices.Equal(got, c.want) {
			t.Errorf("%s: it asks for %q, want %q", name, got, c.want)
		}
	}
}
