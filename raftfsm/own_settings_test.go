package raftfsm

import (
	"strings"
	"testing"

	"tarn/internal/extraspec"
	tarnv1 "tarn/proto/tarn/v1"
)

func TestAdviceOnWithheldSettingsKeepsTheLevel(t *testing.T) {
	m := &tarnv1.Share{Id: "m", ExtraSpecs: map[string]string{extraspec.InheritRulesKey: "false"}}
	text := withheldText(m, &tarnv1.OwnSettings{}, []string{"ro for 192.0.2.50"})
	if !strings.Contains(text, "CLIENT --level LEVEL") || !strings.Contains(text, extraspec.InheritRulesKey+"=true") {
		t.Error(text)
	}
	if text := withheldText(m, &tarnv1.OwnSettings{Specs: m.GetExtraSpecs()}, nil); strings.Contains(text, "inherits") {
		t.Errorf("it has never inherited: %s", text)
	}
}
