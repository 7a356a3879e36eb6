package offsite

import (
	"os"
	"testing"
	"testing/synctest"
	"time"
)

func TestOverdueBackup(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for _, have := range [][]time.Time{{time.Now()}, nil} {
			g := &Guard{}
			for day := range 3 {
				if g.noteAttempt(os.ErrPermission, have); (g.OverdueBackup() != nil) != (day == 2) {
					t.Errorf("on day %d: %v", day, g.OverdueBackup())
				}
				time.Sleep(24 * time.Hour)
			}
			if g.noteAttempt(nil, have); g.OverdueBackup() != nil {
				t.Error("a success does not end it")
			}
		}
	})
}
