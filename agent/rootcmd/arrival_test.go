package rootcmd

import (
	"fmt"
	"testing"

	"tarn/agent/naming"
)

func TestArrivalAsPool(t *testing.T) {
	root := "p/" + naming.FormerRoot
	renames, moved := Arrival{root: {KeyRoot: "old"}, root + "/a": {KeyRoot: "old"}, root + "/a/b": {}}.AsPool("p")
	if fmt.Sprint(renames, moved.Names(), moved.tops()) != "[[rename p/former-root/a p/a]] [p p/a p/a/b] [p/a]" || moved["p"].GetKeyRoot() != "" {
		t.Error(renames, moved)
	}
}
