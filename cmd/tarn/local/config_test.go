package local

import (
	"os"
	"path/filepath"
	"testing"
)

func TestConfigurationIsKnownByItsName(t *testing.T) {
	file := filepath.Join(t.TempDir(), "controlplane.toml")
	if err := os.WriteFile(file, []byte(`join = ["a:1"]`), 0o600); err != nil {
		t.Fatal(err)
	}
	if kind, err := kindOfFile(file); kind != "controlplane" {
		t.Error(kind, err)
	}
}
