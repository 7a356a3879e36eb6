package extraspec

import (
	"strings"
	"testing"
	"time"

	tarnv1 "tarn/proto/tarn/v1"
)

func keepOf(specs map[string]string) *tarnv1.KeepPolicy {
	return Keep(&tarnv1.Share{ExtraSpecs: specs}, nil)
}

func TestReplicaHasItsOwnPolicy(t *testing.T) {
	share := &tarnv1.Share{ExtraSpecs: map[string]string{KeepKey: "1h:all"}}
	for own, rules := range map[string]int{"": 1, "none": 0, "None": 0, "48h:1h,90d:1d,1825d:30d": 3} {
		if got := Keep(share, &tarnv1.Replica{Keep: own}); len(got.GetRules()) != rules {
			t.Errorf("%q gives %v", own, got)
		}
	}
	if p, err := ParseKeep(" 1H : All, 2D:1h"); err != nil || len(p.Rules) != 2 {
		t.Errorf("letter case and spaces: %v, %v", p, err)
	}
	if _, err := ParseKeep("12M:1d"); err == nil || !strings.Contains(err.Error(), "minutes or months") {
		t.Errorf("12M: %v", err)
	}
}

func TestKeepReachesAgents(t *testing.T) {
	if got := keepOf(map[string]string{"tarn:rpo": "1s"}); len(got.GetRules()) > 0 || !got.GetWithSource() {
		t.Error("a type without tarn:keep has a policy")
	}
	got := keepOf(map[string]string{KeepKey: "1h:all, 24h:1h,claim:autosnap_"})
	if len(got.GetRules()) != 2 || got.GetRules()[0].GetUpTo().AsDuration() != time.Hour || got.GetRules()[0].GetEvery().AsDuration() != 0 ||
		got.GetRules()[1].GetEvery().AsDuration() != time.Hour || len(got.GetClaims()) != 1 {
		t.Errorf("policy %v", got)
	}
	// A share may have a policy of another version: nothing goes then.
	if got := keepOf(map[string]string{KeepKey: "24h:1h,30d:1fortnight"}); got.GetRules()[0].GetEvery().AsDuration() != 0 || got.GetRules()[0].GetUpTo().AsDuration() != longestAge {
		t.Errorf("unreadable policy became %v", got)
	}
}

// FuzzParseKeep: what is taken is in order, within bounds, and never covers tarn's own names.
func FuzzParseKeep(f *testing.F) {
	for _, s := range []string{"1h:all,24h:1h,30d:1d", "claim:a_,1s:1s", "36500d:1d", "1h:all,1h:all", "-1h:1h", "claim:t,1h:1h"} {
		f.Add(s)
	}
	f.Fuzz(func(t *testing.T, s string) {
		p, err := ParseKeep(s)
		if err != nil {
			return
		}
		last := KeepRule{}
		for _, r := range p.Rules {
			if r.For <= last.For || r.For > longestAge || r.Every < last.Every || last.Every > 0 && r.Every%last.Every != 0 {
				t.Fatalf("%q became %+v", s, p)
			}
			last = r
		}
		for _, c := range p.Claims {
			if len(c) < 2 || strings.HasPrefix(c, "tarn") || strings.HasPrefix("tarn", c) {
				t.Fatalf("%q claims %q", s, c)
			}
		}
	})
}

func TestCalendarUnits(t *testing.T) {
	const day = 24 * time.Hour
	for text, want := range map[string]time.Duration{"2w": 14 * day, "6mo": 180 * day, "1y": 365 * day, "3d": 3 * day, "6m": 6 * time.Minute} {
		if got, err := ParseAge(text); got != want || err != nil {
			t.Errorf("%s is %s, %v", text, got, err)
		}
	}
}

func TestTypedPolicyMayNotHaveADistanceBeyondItsAge(t *testing.T) {
	for policy, says := range map[string]string{"6m:1d": "m means minutes", "1h:all,1d:30d": `"1d:30d"`, "1h": "must be a list", "6mo:1d": "", "1d:1d": "", "none": ""} {
		if err := CheckTypedKeep(policy); (err == nil) != (says == "") || err != nil && !strings.Contains(err.Error(), says) {
			t.Errorf("%s: %v, want %q", policy, err, says)
		}
	}
}
