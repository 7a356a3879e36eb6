package naming

import (
	"testing"
	"time"
)

func TestNamesOfBothReleasesAreRead(t *testing.T) {
	const share = "0190a0b0-0000-7000-8000-0000abcd1234"
	timed := Replication(share, 3, 17, time.Date(2026, 12, 26, 15, 0, 0, 0, time.FixedZone("", 3600)))
	if timed != "tarn.2026-12-26_14-00-00Z.abcd1234.3.17" {
		t.Errorf("the name is %s", timed)
	}
	for name, want := range map[string][2]uint64{
		timed: {3, 17}, "tarn.abcd1234.3.17": {3, 17}, "tarn.ffff0000.3.17": {}, "tarn.abcd1234.3": {}, "autosnap_2026-12-26_14:00:00_hourly": {},
	} {
		if epoch, seq := Position(name, share); [2]uint64{epoch, seq} != want || HasTime(name) != (name == timed) {
			t.Errorf("%s is number %d of epoch %d; has a time: %v", name, seq, epoch, HasTime(name))
		}
	}
	for name, want := range map[string]bool{Final(3, time.Now()): true, FinalPrefix + "3": true, Final(31, time.Now()): false, timed: false} {
		if IsFinal(name, 3) != want || IsForeign(name) {
			t.Errorf("%s is final: %v, foreign: %v", name, IsFinal(name, 3), IsForeign(name))
		}
	}
}
