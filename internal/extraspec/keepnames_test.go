package extraspec

import (
	"strings"
	"testing"

	"google.golang.org/protobuf/types/known/timestamppb"

	tarnv1 "tarn/proto/tarn/v1"
)

func TestRefusalOfAPolicyNamesOneThatWorks(t *testing.T) {
	for policy, end := range map[string]string{
		"30d:1d,4w:1w":                         ": 30d:1d",
		"36h:1h,30d:1d,keep:old,4w:1w,3mo:1mo": ": 36h:1h,30d:1d,3mo:1mo,keep:old",
		"24h:1h,1h:all":                        ": 1h:all,24h:1h",
		"30d:1d,4w:1w,nonsense":                "does not",
		"1d:all,keep:tarn":                     "for those anyway",
		"1d:all,keep:before*":                  "is not",
	} {
		if _, err := ParseKeep(policy); err == nil || !strings.HasSuffix(err.Error(), end) {
			t.Errorf("%s: %v", policy, err)
		}
	}
}

func TestRemovedRuleForNamesHasAGracePeriod(t *testing.T) {
	former := &tarnv1.FormerKeep{Keep: "1d:all,keep:before-,keep:gold", Until: timestamppb.Now()}
	got := Keep(nil, &tarnv1.Replica{Keep: "1d:all,keep:before", FormerKeeps: []*tarnv1.FormerKeep{former}}).GetPrefixes()
	if len(got) != 2 || got[0].GetUntil() != nil || got[1].GetPrefix() != "gold" || got[1].GetUntil() == nil {
		t.Error(got)
	}
}

func TestOffsiteDefaultReachesAsFarAsItsShare(t *testing.T) {
	for share, want := range map[string]string{
		"":                            OffsiteKeep,
		"15m:all,2h:5m,48h:1h,30d:1d": OffsiteKeep,
		"1h:all,400d:1d":              "400d:1d",
		"200d:1h,keep:gold":           "200d:1d,365d:30d,keep:gold",
		"10y:1w":                      "90d:1d,365d:30d,3650d:7d",
	} {
		if got := OffsiteKeepFor(share); got != want {
			t.Errorf("for %q it keeps %q, want %q", share, got, want)
		}
	}
}
