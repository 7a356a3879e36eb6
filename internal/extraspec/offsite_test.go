package extraspec

import (
	"testing"
	"time"
)

func TestParseHours(t *testing.T) {
	for text, want := range map[string]string{
		"22:00-06:00": "22:00-06:00", "22-6": "22:00-06:00", "10 PM – 6:30am": "22:00-06:30", "1.30-24:00": "01:30-00:00",
		"22": "", "6-6": "", "22:00-25:00": "", "1-2-3": "", "night": "",
	} {
		if h, err := ParseHours(text); h.String() != want || (err != nil) != (want == "") {
			t.Errorf("%q is %q, %v", text, h, err)
		}
	}
	night, _ := ParseHours("22-6")
	for hour, want := range map[int]bool{21: false, 22: true, 0: true, 5: true, 6: false} {
		if night.Contains(time.Date(2026, 1, 1, hour, 0, 0, 0, time.UTC)) != want || night.Gap() != 16*time.Hour {
			t.Errorf("at %d o'clock, or with the gap %s", hour, night.Gap())
		}
	}
}
