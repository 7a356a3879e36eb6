package command

import (
	"testing"
	"time"
)

func TestLocalTimes(t *testing.T) {
	defer func(zone *time.Location) { time.Local = zone }(time.Local)
	time.Local = time.FixedZone("", -8*60*60)
	for sentence, want := range map[string]string{
		"2027-01-02T20:46:47Z, epoch 2: after 2027-01-02T21:42:52+01:00.": "2027-01-02T12:46:47-08:00, epoch 2: after 2027-01-02T12:42:52-08:00.",
		"run `tarn file restore x --at 2027-01-02T20:46:47Z`":             "run `tarn file restore x --at 2027-01-02T12:46:47-08:00`",
		"(2027-01-02T20:46:47Z)":                                          "(2027-01-02T12:46:47-08:00)",
		`share "2027-01-02T20:46:47Z" is lost`:                            "",
		"tank@2027-01-02T20:46:47Z and /logs/2027-01-02T20:46:47Z":        "",
		"file 2027-01-02T20:46:47Z.log":                                   "",
		"at 2027-13-45T20:46:47Z":                                         "",
	} {
		if want == "" {
			want = sentence
		}
		if got := LocalTimes(sentence); got != want {
			t.Errorf("%q became %q", sentence, got)
		}
	}
}
