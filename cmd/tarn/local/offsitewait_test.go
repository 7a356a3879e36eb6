package local

import (
	"math"
	"strings"
	"testing"
	"time"

	"tarn/agent/offsite"
	"tarn/zfs"
)

func TestOffsiteWaitSaysWhatIsMissing(t *testing.T) {
	got := lackOf([]time.Duration{0, math.MaxInt64, time.Hour, time.Hour}, time.Minute)
	if !strings.HasPrefix(got.text, "3 of 4 datasets behind: 1 receiving") || !strings.Contains(got.text, "2 waiting") || got.next == "" {
		t.Errorf("%+v", got)
	}
	if got := lackOf([]time.Duration{0, time.Second}, time.Minute); got != (lack{}) {
		t.Errorf("caught up: %+v", got)
	}
	began := time.Now()
	aged := func(name string, age time.Duration) offsite.Copy {
		states := zfs.History{{Kind: zfs.KindSnapshot, Creation: began.Add(-age)}}
		return offsite.Copy{Dataset: zfs.Dataset{Name: "usb/x"}, ShareName: name, States: states}
	}
	old := olderThan([]offsite.Copy{aged("mail", time.Hour), aged("fresh", -time.Second), aged("home", 2*time.Hour)}, began)
	if len(old) != 2 || !strings.HasPrefix(old[0], "home on usb (2h") {
		t.Errorf("%q", old)
	}
}
