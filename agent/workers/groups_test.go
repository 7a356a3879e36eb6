package workers

import (
	"testing"

	"tarn/agent/conf"
	tarnv1 "tarn/proto/tarn/v1"
)

func TestOnlyAMemberInsideAnotherLiesInIt(t *testing.T) {
	members := []struct {
		name, path string
		inside     bool
	}{
		{"apps/web", "/srv/apps/web", false}, {"top", "/srv/top", false}, {"top/a/b", "/srv/top/a/b", true}, {"top/away", "/data", false},
		{"guest", "/srv/top/guest", true}, {"topmost", "/srv/topmost", false}, {"own/a", "", false}, {"own/a/b", "", true},
	}
	set := NewSet(conf.Layout{})
	set.units["root"] = &unit{assignment: &tarnv1.Assignment{GroupId: "g", Container: "tank/srv", Path: "/srv"}}
	set.units["other"] = &unit{assignment: &tarnv1.Assignment{GroupId: "g", Pool: "disk", Dataset: "disk/srv/apps", Path: "/srv/apps"}}
	for _, m := range members {
		set.units[m.name] = &unit{assignment: &tarnv1.Assignment{GroupId: "g", MemberName: m.name, Dataset: "tank/srv/" + m.name, Path: m.path}}
	}
	for _, m := range members {
		if got := set.LiesInMember(set.Assignment(m.name)); got != m.inside {
			t.Errorf("%s lies in a member: %t, want %t", m.name, got, m.inside)
		}
	}
}
