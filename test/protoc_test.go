package test

import (
	"os/exec"
	"path/filepath"
	"testing"

	"tarn/internal/testenv"
)

// TestProtocReadsTheFiles: programs in other languages make their code with the compiler
// of their distribution. Debian 12's is of 2022.
func TestProtocReadsTheFiles(t *testing.T) {
	testenv.Programs(t, "protoc")
	files, err := filepath.Glob("../proto/tarn/v1/*.proto")
	if err != nil || len(files) == 0 {
		t.Fatalf("%d files, %v", len(files), err)
	}
	args := append([]string{"-I../proto", "--descriptor_set_out=" + filepath.Join(t.TempDir(), "set")}, files...)
	if out, err := exec.CommandContext(t.Context(), "protoc", args...).CombinedOutput(); err != nil {
		t.Errorf("%v: %s", err, out)
	}
}
