package cli

import (
	"fmt"
	"testing"

	"tarn/agent/naming"
)

func TestArrivalAsPool(t *testing.T) {
	root := "p/" + naming.FormerRoot
	renames, moved := arrival{root: {KeyRoot: "old"}, root + "/a": {KeyRoot: "old"}, root + "/a/b": {}}.asPool("p")
	if fmt.Sprint(renames, moved.names(), moved.tops()) != "[[rename p/former-root/a p/a]] [p p/a p/a/b] [p/a]" || moved["p"].GetKeyRoot() != "" {
		t.Error(renames, moved)
	}
}
