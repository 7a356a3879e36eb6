package e2e

import (
	"context"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"tarn/cmd/tarn/dev"
)

// TestQuickStart runs the blocks marked sh of docs/start/laptop.md in one shell. The page reads its
// file three times: on the copy, after the restore, and after the promotion.
func TestQuickStart(t *testing.T) {
	c := start(t, dev.Options{Servers: 1, Agents: 2, Zones: 2})
	bin := t.TempDir()
	if err := os.Symlink(suite.binary, filepath.Join(bin, "tarn")); err != nil {
		t.Fatal(err)
	}
	var script strings.Builder
	for _, b := range blocks(t, "start/laptop.md", "sh", "") {
		if b.kind == "sh" {
			script.WriteString(b.text)
		}
	}
	ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute)
	defer cancel()
	cmd := exec.CommandContext(ctx, "bash", "-euo", "pipefail", "-c", script.String())
	cmd.Env = append(os.Environ(), "PATH="+bin+":"+os.Getenv("PATH"), "TARN_CONFIG="+c.ClientConfig(), "TARN_PROJECT=", "TARN_DEV=")
	if out, err := cmd.CombinedOutput(); err != nil || strings.Count(string(out), "\nhello\n") != 3 {
		t.Fatalf("%v\n%s", err, out)
	}
}
