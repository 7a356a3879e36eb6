package local

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"connectrpc.com/connect"

	"tarn/cmd/tarn/install"
	"tarn/controlplane"
)

func TestDoctorSaysThatASilentNodeIsNotOff(t *testing.T) {
	silent := unanswered("s1:7400", connect.NewError(connect.CodeUnavailable, errors.New("TLS handshake timeout")))
	if !strings.Contains(silent.Text, "accepts connections") || !strings.Contains(silent.Fix, "MTU") {
		t.Errorf("without an answer: %+v", silent)
	}
	if refused := unanswered("s1:7400", connect.NewWireError(connect.CodePermissionDenied, errors.New("revoked"))); strings.Contains(refused.Fix, "MTU") {
		t.Errorf("with a refusal: %+v", refused)
	}
}

func TestSetupEndsWithOnlyTheFindingsThatNeedAttention(t *testing.T) {
	wrong := install.Wrong("nfs", "start it", "it does not run")
	got := summarized([]install.Finding{install.Fine("pool", "tank"), wrong, install.Fine("clock", "set")})
	if len(got) != 2 || !strings.HasPrefix(got[0].Text, "2 have passed") || got[1] != wrong {
		t.Errorf("%+v", got)
	}
}

func TestDoctorAdvisesARemovedNodeToRejoin(t *testing.T) {
	cfg := controlplane.Config{DataDir: t.TempDir()}
	if _, err := controlplane.NodeID(cfg.DataDir); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(filepath.Join(controlplane.RaftDir(cfg.DataDir), "removed"), nil, 0o600); err != nil {
		t.Fatal(err)
	}
	if got := checkNodeRuns(t.Context(), cfg); !strings.Contains(got.Fix, "--rejoin") {
		t.Errorf("%+v", got)
	}
}
