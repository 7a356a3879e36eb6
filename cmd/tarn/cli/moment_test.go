package cli

import (
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	tarnv1 "tarn/proto/tarn/v1"
	_ "time/tzdata"
)

func TestMomentsAsPeopleTypeThem(t *testing.T) {
	berlin, err := time.LoadLocation("Europe/Berlin")
	if err != nil {
		t.Fatal(err)
	}
	now := time.Date(2026, 12, 26, 15, 0, 0, 0, berlin)
	for text, want := range map[string]string{
		"2026-12-26T13:00:00Z":      "2026-12-26T13:00:00Z",
		"2026-12-26t13:00:00.5z":    "2026-12-26T13:00:00Z",
		"2026-12-26T14:00:00+01:00": "2026-12-26T13:00:00Z",
		"2026-12-26 14:00:00 +0100": "2026-12-26T13:00:00Z",
		"2026-12-26 13:00 UTC":      "2026-12-26T13:00:00Z",
		" 2026-12-26  14:00 ":       "2026-12-26T13:00:00Z",
		"2026-12-26 9:05":           "2026-12-26T08:05:00Z",
		"2026-07-01T14:00:30":       "2026-07-01T12:00:30Z",
		"2026-10-25 03:00":          "2026-10-25T02:00:00Z",
		"2026-12-24":                "2026-12-24T22:59:59Z",
		"2026-10-25":                "2026-10-25T22:59:59Z",
		"2026-12-26":                "2026-12-26T14:00:00Z",
		"Yesterday":                 "2026-12-25T22:59:59Z",
		"yesterday 9:05":            "2026-12-25T08:05:00Z",
		"today 14:00":               "2026-12-26T13:00:00Z",
		"3h ago":                    "2026-12-26T11:00:00Z",
		"1h30m ago":                 "2026-12-26T12:30:00Z",
		"2 Days AGO":                "2026-12-24T14:00:00Z",
		"1.5 hours ago":             "2026-12-26T12:30:00Z",
		"1w 1d ago":                 "2026-12-18T14:00:00Z",
		"Now":                       "2026-12-26T14:00:00Z",
	} {
		if got, err := parseMoment(text, now); err != nil || got.UTC().Format(time.RFC3339) != want {
			t.Errorf("%q is %v, %v; want %s", text, got.UTC(), err, want)
		}
	}
	for text, says := range map[string]string{
		"2026-10-25 02:30": "2026-10-25T02:30:00+02:00 or 2026-10-25T02:30:00+01:00",
		"2026-03-29 02:30": "does not exist",
		"yesterday noon":   "is not a time",
		"3M ago":           "ambiguous",
		"2 months ago":     "ambiguous",
		"999999w ago":      "hundred years",
		"-3h ago":          "is not a time",
		"3h":               "is not a time",
		"14:00":            "is not a time",
		"01/02/2026 14:00": "is not a time",
		"2026-02-30 14:00": "is not a time",
		"":                 "is not a time",
	} {
		if got, err := parseMoment(text, now); err == nil || !strings.Contains(err.Error(), says) {
			t.Errorf("%q is %v, %v; want a refusal with %q", text, got, err, says)
		}
	}
}

// Every time that is read is read again from the way in which it is printed.
func FuzzMoment(f *testing.F) {
	for _, seed := range []string{"2026-12-26 14:00", "2026-12-26T14:00:00+01:00", "1h30m ago"} {
		f.Add(seed)
	}
	now := time.Date(2026, 12, 26, 15, 0, 0, 0, time.UTC)
	f.Fuzz(func(t *testing.T, text string) {
		got, err := parseMoment(text, now)
		if err != nil || got.UTC().Year() < 0 || got.UTC().Year() > 9999 {
			return
		}
		if again, err := parseMoment(got.UTC().Format(time.RFC3339Nano), now); err != nil || !again.Equal(got) {
			t.Errorf("%q is %v, and then %v, %v", text, got, again, err)
		}
	})
}

func TestNameOfAStateIsATime(t *testing.T) {
	at := func(second int64) *timestamppb.Timestamp { return &timestamppb.Timestamp{Seconds: second} }
	states := []*tarnv1.HistoryState{
		{Name: "tarn.2026-12-26_14-00-00Z.0123abcd.1.7", TakenAt: at(1)},
		{Name: "autosnap_2026-12-26_15:00:00_hourly", TakenAt: at(2)},
		{Name: "tarn-user-1", SnapshotName: "before", TakenAt: at(3)},
		{Name: "overtaken", TakenAt: at(4)},
		{Name: "later", TakenAt: at(4), ChangedBytes: 1},
	}
	for text, want := range map[string]int64{
		"tarn.2026-12-26_14-00-00Z.0123abcd.1.7": 1, "2026-12-26_14-00-00Z": 1, "tank/home@autosnap_2026-12-26_15:00:00_hourly": 2,
		".zfs/snapshot/tarn-user-1/": 3, "before": 3, "overtaken": 0, "later": 4, "3h": 0,
	} {
		var m moment
		if err := m.UnmarshalText([]byte(text)); err != nil {
			t.Fatal(err)
		}
		if got, err := timeOfState(states, m.name); got.GetSeconds() != want || (err == nil) != (want > 0) {
			t.Errorf("%s is %v, %v; want second %d", text, got, err, want)
		}
	}
}

func TestRatesAsTheyArePrinted(t *testing.T) {
	for text, want := range map[string]string{
		"2M": "2M", "2MiB/s": "2M", "2.0 MiB/s": "2M", "2MB": "2M", "1.5M": "1572864", "512 B/s": "512", "0.0001k": "1", "2Mb/s": "2Mb/s", "2Mbit": "2Mbit",
	} {
		if got := plainRate(text); got != want {
			t.Errorf("%s is %s, want %s", text, got, want)
		}
	}
}
