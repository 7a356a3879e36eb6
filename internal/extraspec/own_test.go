package extraspec

import (
	"fmt"
	"testing"

	"google.golang.org/protobuf/proto"

	tarnv1 "tarn/proto/tarn/v1"
)

func TestOwnSettingsFitIntoAProperty(t *testing.T) {
	own := &tarnv1.OwnSettings{Revision: 1 << 40, Specs: map[string]string{InheritRulesKey: "false"}}
	for i := 0; !own.GetRulesOmitted(); i++ {
		text := OwnText(own)
		if len(text) > maxOwnText || !proto.Equal(ParseOwn(text), own) {
			t.Fatalf("%d rules give %d bytes: %s", i, len(text), text)
		}
		own.Writers = append(own.Writers, fmt.Sprintf("192.168.%d.%d", i/100, 100+i%100))
		if FitOwn(own); own.GetRulesOmitted() && i < 400 {
			t.Fatalf("%d rules do not fit", i)
		}
	}
	if len(own.GetSpecs()) != 1 || !ParseOwn("{damaged").GetRulesOmitted() {
		t.Errorf("what remains is %v", own)
	}
}
