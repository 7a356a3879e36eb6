package workflow

import (
	"testing"

	tarnv1 "tarn/proto/tarn/v1"
)

func TestPlainCopyBelowAKeyNeedsConsent(t *testing.T) {
	for _, consent := range []bool{false, true} {
		r := &replication{req: &tarnv1.ReplicateDatasetRequest{Unencrypted: consent}}
		if err := r.checkEncryption(&tarnv1.ReplicatePlan{UnencryptedBelow: "usb/locked"}); (err == nil) != consent {
			t.Errorf("with consent: %t, the plan gets %v", consent, err)
		}
		if err := r.checkEncryption(&tarnv1.ReplicatePlan{}); err != nil {
			t.Errorf("a plain place gets %v", err)
		}
	}
}
