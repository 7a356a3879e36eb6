package privsep

import (
	"strings"
	"testing"

	"tarn/agent/inplace"
	"tarn/zfs"
)

// A place opens one dataset and one path, and nothing around them.
func TestPlaceWidensLittle(t *testing.T) {
	places, err := inplace.Open(inplace.Config{Dir: t.TempDir()})
	if err == nil {
		err = places.Recall(inplace.Record{Replica: "r", Dataset: "tank/home", Path: "/home", Original: []string{"sharenfs=inherit"}})
	}
	if err != nil {
		t.Fatal(err)
	}
	policy := Policy{Pools: []Pool{{Name: "tank"}}, Base: "tarn", Places: places}
	const safe = "-o setuid=off -o devices=off -o sharenfs=off -o sharesmb=off -o canmount=noauto"
	for line := range strings.Lines(`yes snapshot tank/home@a
		no  snapshot tank/home/eve@a
		no  snapshot tank/homes@a
		yes set mountpoint=/home tank/home
		no  set mountpoint=/home tank/tarn/other
		no  set mountpoint=/tank/tarn/x tank/home
		no  set setuid=on tank/home
		yes inherit sharenfs tank/home
		no  inherit setuid tank/home
		no  inherit mountpoint tank/home
		yes rename tank/tarn/.staging/r tank/home
		yes rename tank/home tank/tarn/.divergent/r-1
		no  rename tank/home tank/other
		no  create tank/home
		no  clone -o canmount=noauto tank/tarn/.divergent/r-1@a tank/home
		yes clone ` + safe + ` tank/tarn/.divergent/r-1@a tank/home
		no  destroy tank`) {
		words := strings.Fields(line)
		if _, err := policy.Check(toolZFS, words[1:]); (err == nil) != (words[0] == "yes") {
			t.Errorf("%v: %v", words, err)
		}
	}
	if policy.exportable("/home") != nil || policy.exportable("/home/eve") == nil {
		t.Error("the wrong paths may be exported")
	}
	if NewServer(Config{Policy: policy}).screenFor(t.Context(), []string{"tank/home@a"})(zfs.StreamHeader{}) == nil {
		t.Error("a full stream may create the dataset")
	}
}
