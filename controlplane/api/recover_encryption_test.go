package api

import (
	"strings"
	"testing"

	"tarn/controlplane/recovery"
	tarnv1 "tarn/proto/tarn/v1"
)

func TestUnencryptedRecoveryNeedsConsent(t *testing.T) {
	for _, consent := range []bool{false, true} {
		item := &recovery.Item{RecoveredShare: &tarnv1.RecoveredShare{LosesEncryption: true}}
		r := &recovering{req: &tarnv1.RecoverSharesRequest{Unencrypted: consent}}
		if r.checkEncryption(item); strings.Contains(item.GetObstacle(), "--unencrypted") == consent {
			t.Errorf("with consent: %t, the obstacle is %q", consent, item.GetObstacle())
		}
	}
}
