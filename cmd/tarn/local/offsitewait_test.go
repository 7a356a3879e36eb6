package local

import (
	"math"
	"testing"
	"time"

	"tarn/agent/hostparts"
)

func TestOffsiteWaitSaysWhatIsMissing(t *testing.T) {
	view := hostparts.LocalView{
		Behind:      []time.Duration{0, math.MaxInt64, time.Hour, time.Hour},
		BehindNames: []string{"idle", "photos", "mail", "home"},
	}
	const want = "3 of 4 datasets behind; receiving, or not yet compared with home: photos; " +
		"waiting for a turn, for the hours, or for home: home, mail"
	if got := lackOf(view, time.Minute); got.text != want || got.next == "" {
		t.Errorf("%+v", got)
	}
	view = hostparts.LocalView{Behind: []time.Duration{0, time.Second}, BehindNames: []string{"idle", "mail"}}
	if got := lackOf(view, time.Minute); got != (lack{}) {
		t.Errorf("caught up: %+v", got)
	}
}
