package local

import (
	"errors"
	"strings"
	"testing"

	"connectrpc.com/connect"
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
