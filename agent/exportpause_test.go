package agent

import (
	"slices"
	"testing"

	"tarn/agent/conf"
	tarnv1 "tarn/proto/tarn/v1"
)

func TestPauseOfAMemberIncludesTheWayToIt(t *testing.T) {
	var all []*tarnv1.Assignment
	for _, name := range []string{"t/users", "t/users/ann", "t/users/ann/mail", "t/users/bob"} {
		all = append(all, &tarnv1.Assignment{
			ReplicaId: name, GroupId: "g", Role: tarnv1.Role_ROLE_ACTIVE, Pool: "t", Dataset: name, Path: "/" + name,
			Exports: &tarnv1.Exports{Member: name != "t/users"},
		})
	}
	for dataset, want := range map[string][]string{
		"t/users/ann":          {"t/users", "t/users/ann", "t/users/ann/mail"},
		"t/users/bob":          {"t/users", "t/users/bob"},
		"t/users/bob/excluded": nil,
	} {
		stages, _ := (&exportPauses{layout: conf.Layout{Base: "tarn"}}).around(slices.Clone(all), dataset)
		if got := slices.Concat(stages[:]...); !slices.Equal(got, want) {
			t.Errorf("%s pauses %v, want %v", dataset, got, want)
		}
	}
}
