package api

import (
	"strings"
	"testing"

	"tarn/controlplane/gate"
	"tarn/internal/extraspec"
	tarnv1 "tarn/proto/tarn/v1"
)

func TestOnlyOperatorsCloneABackup(t *testing.T) {
	h := &history{share: &tarnv1.Share{Id: "s"}, replicas: []replicaStates{{Replica: &tarnv1.Replica{}}}}
	req := &tarnv1.CreateShareRequest{ExtraSpecs: map[string]string{extraspec.BackupKey: "on"}}
	if _, err := backupClone(gate.Caller{Grant: gate.Member}, req, h); err == nil || !strings.Contains(err.Error(), "ask an operator") {
		t.Errorf("a member of the project gets %v", err)
	}
	if own, err := backupClone(gate.Caller{Grant: gate.Operator}, req, h); err != nil || extraspec.IsBackup(own.GetExtraSpecs()) {
		t.Errorf("an operator gets %v, %v", own, err)
	}
}
