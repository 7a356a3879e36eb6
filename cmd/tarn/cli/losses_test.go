package cli

import (
	"strings"
	"testing"

	tarnv1 "tarn/proto/tarn/v1"
)

func TestShareShowsItsUncheckedLoss(t *testing.T) {
	text := lossesText(&tarnv1.Share{UncheckedLosses: []*tarnv1.Loss{{ReplicaId: "former"}}})
	if !strings.Contains(text, "replica former") || strings.Contains(text, "acknowledge-loss") {
		t.Errorf("it says %q", text)
	}
}
