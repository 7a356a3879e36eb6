package rootcmd

import (
	"strings"
	"testing"

	"tarn/agent/conf"
	"tarn/agent/naming"
	"tarn/zfs"
)

func TestMarkTakesTheExactMember(t *testing.T) {
	marked := func(name, share string) zfs.Dataset {
		return zfs.Dataset{Name: name, User: zfs.Properties{
			naming.MarkShare: {Value: share, Source: zfs.SourceLocal}, naming.MarkTree: {Value: "group", Source: zfs.SourceLocal},
		}}
	}
	members := []zfs.Dataset{marked("tank/srv/app/db", "1"), marked("tank/srv/db", "2"), marked("tank/srv/db/log", "3"), marked("tank/srv/db2", "4")}
	for root, shares := range map[string]map[string]string{
		"tank/srv":      {"group": "srv"},
		"tank/tarn/own": {"group": "srv", "group" + conf.RootSuffix: "tank/srv"},
	} {
		for name, want := range map[string]string{"srv/db": "tank/srv/db tank/srv/db/log", "srv/app": "tank/srv/app/db", "srv/log": "", "srv/d": ""} {
			found, err := named(append([]zfs.Dataset{marked(root, "group")}, members...), shares, name)
			var got []string
			for _, d := range found {
				got = append(got, d.Name)
			}
			if strings.Join(got, " ") != want || (err != nil) != (want == "") {
				t.Errorf("below %s, %s is %v, %v", root, name, got, err)
			}
		}
	}
}
