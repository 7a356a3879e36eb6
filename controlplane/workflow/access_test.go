package workflow

import (
	"strings"
	"testing"

	"connectrpc.com/connect"
	"pgregory.net/rapid"

	"tarn/controlplane/client"
	"tarn/internal/extraspec"
	tarnv1 "tarn/proto/tarn/v1"
)

const top = "tank/srv"

// line returns the entry of /etc/exports for the mountpoint of a dataset.
func line(dataset, prefix string, readOnly bool, squash string) *tarnv1.ForeignExport {
	return &tarnv1.ForeignExport{
		Origin: tarnv1.ExportOrigin_EXPORT_ORIGIN_FILE, Reach: tarnv1.ExportReach_EXPORT_REACH_MOUNTPOINT, Path: "/" + dataset,
		Datasets: []string{dataset}, Prefixes: []string{prefix},
		Grant: &tarnv1.ClientGrant{Client: prefix, ReadOnly: readOnly, Squash: squash, Anonuid: extraspec.Nobody, Anongid: extraspec.Nobody},
	}
}

func compare(ways *tarnv1.Ways, ofType map[string]string, access ...*tarnv1.ClientAccess) *tarnv1.AccessPlan {
	return accessComparison{ways, accessOf(&tarnv1.ReplicateDatasetRequest{Dataset: top, Recursive: true, Access: access}), ofType}.plan()
}

func TestAdvisedAccessChangesNothing(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		ways := &tarnv1.Ways{KernelServer: true, Members: []string{top, top + "/a", top + "/a/b", top + "/c", top + "/d"}}
		ways.Members = ways.GetMembers()[rapid.IntRange(0, 1).Draw(t, "container"):rapid.IntRange(2, 5).Draw(t, "size")]
		for _, name := range ways.GetMembers() {
			squash, uid := rapid.SampledFrom([]string{"root", "none", "all"}).Draw(t, "squash"), rapid.SampledFrom([]uint32{65534, 0, 1000}).Draw(t, "uid")
			for _, prefix := range rapid.SliceOfNDistinct(rapid.SampledFrom([]string{"10.0.0.0/8", "10.1.0.0/16", "10.1.0.1"}), 0, 2, rapid.ID).Draw(t, "clients") {
				e := line(name, prefix, rapid.Bool().Draw(t, "read-only"), squash)
				e.Grant.Anonuid, ways.Exports = uid, append(ways.Exports, e)
			}
		}
		ofType := rapid.SampledFrom([]map[string]string{nil, {extraspec.SquashKey: "all", extraspec.AnonGIDKey: "5"}}).Draw(t, "type")
		first := compare(ways, ofType)
		if (len(first.GetChanges()) == 0) != (len(ways.GetExports()) == 0) {
			t.Fatalf("without rules: %v", first.GetChanges())
		}
		if second := compare(ways, ofType, first.GetKeep()...); len(second.GetChanges()) > 0 {
			t.Fatalf("%v changes %v", first.GetKeep(), second.GetChanges())
		}
	})
}

func TestTodaysAccessFollowsTheServersPrecedence(t *testing.T) {
	crossing := line(top, "10.0.0.0/8", false, "root")
	crossing.Crossed = []string{top + "/own", top + "/none"}
	ways := &tarnv1.Ways{KernelServer: true, Members: []string{top, top + "/none", top + "/own"}, Exports: []*tarnv1.ForeignExport{
		crossing, line(top+"/own", "10.0.0.0/8", true, "root"), line(top+"/own", "10.1.0.0/16", false, "root"), line(top+"/own", "10.1.0.1", false, "root"),
	}}
	keep := compare(ways, nil).GetKeep()
	if len(keep) != 2 || strings.Join(keep[0].GetAllow(), " ") != "10.0.0.0/8" ||
		keep[1].GetDataset() != top+"/own" || strings.Join(keep[1].GetAllowRo(), " ") != "10.0.0.0/8" || strings.Join(keep[1].GetAllow(), " ") != "10.1.0.1" {
		t.Errorf("got %v", keep)
	}
}

func TestAdviceGivesNoAccessThatNobodyHas(t *testing.T) {
	anybody := func(readOnly bool) *tarnv1.ForeignExport {
		e := line(top, "*", readOnly, "root")
		e.Prefixes = []string{"0.0.0.0/0"}
		return e
	}
	ignored := line(top, "10.0.0.1", false, "root")
	ignored.NotInForce = true
	for name, exports := range map[string][]*tarnv1.ForeignExport{
		"not in force":            {anybody(true), ignored},
		"anybody twice":           {anybody(true), anybody(false)},
		"a network after another": {line(top, "10.0.0.0/8", true, "root"), line(top, "10.0.0.1/32", false, "root")},
		"a network before a host": {line(top, "10.0.0.1/32", false, "root"), line(top, "10.0.0.1", true, "root")},
		"anybody before all":      {anybody(false), line(top, "0.0.0.0/0", true, "root")},
	} {
		keep := compare(&tarnv1.Ways{KernelServer: true, Members: []string{top}, Exports: exports}, nil).GetKeep()
		if len(keep) != 1 || len(keep[0].GetAllow()) > 0 || len(keep[0].GetAllowRo()) != 1 {
			t.Errorf("%s: it advises %v", name, keep)
		}
	}
}

func TestChildsExportHoldsForEveryClientThatItMatches(t *testing.T) {
	crossing, everyone := line(top, "10.0.0.0/8", false, "root"), line(top+"/docs", "*", true, "root")
	crossing.Crossed, everyone.Prefixes = []string{top + "/docs"}, []string{"0.0.0.0/0", "::/0"}
	plan := compare(&tarnv1.Ways{KernelServer: true, Members: []string{top, top + "/docs"}, Exports: []*tarnv1.ForeignExport{crossing, everyone}}, nil)
	if docs := plan.GetKeep()[len(plan.GetKeep())-1]; docs.GetDataset() != top+"/docs" || len(docs.GetAllow()) > 0 || len(docs.GetAllowRo()) != 2 {
		t.Errorf("it advises %v", plan.GetKeep())
	}
	if before := plan.GetChanges()[1].GetBefore(); len(before) != 1 || !before[0].GetReadOnly() {
		t.Errorf("today's access is %v", before)
	}
}

func TestAccessIsRefusedOnlyWhereItWouldChangeUnasked(t *testing.T) {
	property := func(holder, unsupported string) *tarnv1.ForeignExport {
		e := line(holder, "10.0.0.0/8", true, "root")
		e.Origin, e.Holder, e.Grant.Unsupported = tarnv1.ExportOrigin_EXPORT_ORIGIN_SHARENFS, holder, unsupported
		return e
	}
	inFile, anyone := line(top+"/a", "10.0.0.1", false, "none"), &tarnv1.ClientAccess{Allow: []string{"10.0.0.0/8"}}
	for name, c := range map[string]struct {
		exports []*tarnv1.ForeignExport
		early   []*tarnv1.EarlyMount
		ganesha bool
		access  *tarnv1.ClientAccess
		refusal string
	}{
		"no export":                    {},
		"sharenfs, and clients":        {exports: []*tarnv1.ForeignExport{property(top, "")}, access: anyone},
		"sharenfs, and none":           {exports: []*tarnv1.ForeignExport{property(top, "")}, access: &tarnv1.ClientAccess{NoClients: true}},
		"sharenfs alone":               {exports: []*tarnv1.ForeignExport{property(top, "")}, refusal: "has NFS clients by sharenfs"},
		"Kerberos":                     {exports: []*tarnv1.ForeignExport{property(top, "Kerberos")}, access: anyone, refusal: "no equivalent for Kerberos"},
		"Kerberos of one that waits":   {exports: []*tarnv1.ForeignExport{property(top+"/waits", "Kerberos")}},
		"a line":                       {exports: []*tarnv1.ForeignExport{inFile}, access: anyone, refusal: "the host's obstacle"},
		"a line beside another server": {exports: []*tarnv1.ForeignExport{inFile}, ganesha: true},
		"two kinds of squashing":       {exports: []*tarnv1.ForeignExport{inFile, line(top+"/a", "10.0.0.2", false, "all")}, refusal: "squashing that differs"},
		"a bind mount at boot":         {early: []*tarnv1.EarlyMount{{Line: 2}, {Line: 3, StopsBoot: true}}, refusal: "line 3 of /etc/fstab"},
		"a misspelt member":            {access: &tarnv1.ClientAccess{Dataset: top + "/b", NoClients: true}, refusal: "does not become a member"},
	} {
		found := &tarnv1.ManageFinding{Ways: &tarnv1.Ways{KernelServer: !c.ganesha, Exports: c.exports, Members: []string{top, top + "/a"}, Waiting: []string{top + "/waits"}}}
		if found.Ways.EarlyMounts = c.early; len(c.exports) > 0 && c.exports[0].GetHolder() == top {
			found.SwitchedOff = []string{"sharenfs"}
		} else if len(c.exports) > 0 && c.exports[0] == inFile && !c.ganesha {
			found.Obstacle, found.OnlyExports = "the host's obstacle", true
		}
		r := &replication{req: &tarnv1.ReplicateDatasetRequest{Dataset: top, Recursive: true, Access: []*tarnv1.ClientAccess{c.access}}}
		err := r.planAccess(&tarnv1.ReplicatePlan{Preview: &tarnv1.ManagePreview{Finding: found}}, nil)
		_, explained := client.Detail[*tarnv1.ReplicatePlan](err)
		if (err == nil) != (c.refusal == "") || err != nil && (!strings.Contains(err.Error(), c.refusal) || !explained || connect.CodeOf(err) == connect.CodeUnknown) {
			t.Errorf("%s: got %v, want %q", name, err, c.refusal)
		}
	}
}
