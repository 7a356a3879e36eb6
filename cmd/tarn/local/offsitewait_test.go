package local

import (
	"math"
	"strings"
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
	view.BehindNames = nil
	if got := lackOf(view, time.Minute); !strings.HasPrefix(got.text, "3 of 4 datasets behind") {
		t.Errorf("with an older agent: %+v", got)
	}
	if got := lackOf(hostparts.LocalView{Behind: []time.Duration{0, time.Second}}, time.Minute); got != (lack{}) {
		t.Errorf("caught up: %+v", got)
	}
}
