package controlplane

import (
	"errors"
	"os"
	"path/filepath"
	"testing"
	"time"
)

func TestNewestBackup(t *testing.T) {
	data, old := t.TempDir(), time.Now().Add(-72*time.Hour).Truncate(time.Second)
	if at, _ := NewestBackup(data); !at.IsZero() {
		t.Errorf("without the timer: %s", at)
	}
	file := filepath.Join(data, "backups", "a.backup")
	err := errors.Join(os.Mkdir(filepath.Dir(file), 0o700), os.WriteFile(file+".part", nil, 0o600))
	if at, exists := NewestBackup(data); err != nil || at.IsZero() || exists {
		t.Errorf("after a failure: %s, %t, %v", at, exists, err)
	}
	err = errors.Join(os.WriteFile(file, nil, 0o600), os.Chtimes(file, old, old))
	if at, exists := NewestBackup(data); err != nil || !at.Equal(old) || !exists {
		t.Errorf("with a backup: %s, %t, %v", at, exists, err)
	}
}

func TestPeriods(t *testing.T) {
	for text, want := range map[string]time.Duration{"2D": 48 * time.Hour, " 12h": 12 * time.Hour, "Off": 0, "0": 0} {
		var c Config
		if err := c.Hosts.RenewEnded.UnmarshalText([]byte(text)); err != nil || c.Defaults().Hosts.RenewEnded.Duration() != want {
			t.Errorf("%q: %v, %v", text, c.Hosts.RenewEnded, err)
		}
	}
}
