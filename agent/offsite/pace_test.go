package offsite

import (
	"encoding/binary"
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"
)

// zoneFile returns a file in the format of tzfile(5) with a fixed offset.
func zoneFile(offset time.Duration) []byte {
	data := append([]byte("TZif"), make([]byte, 16)...)
	for _, n := range []uint32{0, 0, 0, 0, 1, 2, uint32(offset.Seconds())} { // one type of time, and two bytes of names
		data = binary.BigEndian.AppendUint32(data, n)
	}
	return append(data, 0, 0, 'X', 0)
}

func TestHoursFollowANewTimeZone(t *testing.T) {
	t.Setenv("TZ", "") // for its cleanup
	if err := os.Unsetenv("TZ"); err != nil {
		t.Fatal(err)
	}
	file := filepath.Join(t.TempDir(), "localtime")
	synctest.Test(t, func(t *testing.T) { // it is midnight in UTC
		m := newMember(&Turns{ZoneFile: file}, "r", "")
		m.assignment.Offsite.Hours = "08:00-10:00"
		for offset, want := range map[time.Duration]bool{time.Hour: false, 9 * time.Hour: true} {
			if err := os.WriteFile(file, zoneFile(offset), 0o600); err != nil {
				t.Fatal(err)
			}
			if got := m.Open(m.assignment); got != want {
				t.Errorf("%s ahead of UTC: open is %v", offset, got)
			}
		}
	})
}
