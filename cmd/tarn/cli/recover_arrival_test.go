package cli

import (
	"fmt"
	"slices"
	"testing"

	tarnv1 "tarn/proto/tarn/v1"
)

func TestMissingRows(t *testing.T) {
	row := func(dataset string, guid uint64) *tarnv1.RecoveredDataset {
		return &tarnv1.RecoveredDataset{Dataset: dataset, State: &tarnv1.RecoveryGoal{Guid: guid}}
	}
	rows := []*tarnv1.RecoveredDataset{row("p/b", 2), row("p/b/any", 0), row("p/b/older", 7), row("p/b/empty", 0), row("p/b/gone", 0)}
	got := missingRows(rows, "p/b\t1\np/b@x\t2\np/b/any\t3\np/b/any@x\t4\np/b/older\t7\np/b/older@x\t6\np/b/empty\t8\n")
	if !slices.Equal(got, []string{"p/b/older", "p/b/empty", "p/b/gone"}) {
		t.Error(got)
	}
}

func TestArrivalAsPool(t *testing.T) {
	root := "p/" + formerRoot
	renames, moved := arrival{root: {KeyRoot: "old"}, root + "/a": {KeyRoot: "old"}, root + "/a/b": {}}.asPool("p")
	if fmt.Sprint(renames, moved.names(), moved.tops()) != "[[rename p/former-root/a p/a]] [p p/a p/a/b] [p/a]" || moved["p"].GetKeyRoot() != "" {
		t.Error(renames, moved)
	}
}
