package raftfsm

import (
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"
)

// takesShare reports whether a method's request names a share or a replica, or a record that belongs to one.
func takesShare(m protoreflect.MethodDescriptor) bool {
	service, fields := m.Parent().Name(), m.Input().Fields()
	if service == "AgentService" { // no person calls it
		return false
	}
	own := slices.Contains([]protoreflect.Name{"ShareService", "ReplicaService", "SnapshotService", "AccessRuleService", "LockService"}, service)
	return slices.ContainsFunc([]protoreflect.Name{"share_id", "share_ids", "replica_id", "group_id"}, func(n protoreflect.Name) bool { return fields.ByName(n) != nil }) ||
		own && fields.ByName("id") != nil
}

// Manila's routes have no other way to the state than these methods; see test/imports_test.go.
func TestEveryMethodSaysWhatItDoesWithEachKindOfShare(t *testing.T) {
	known := map[Method]bool{}
	protoregistry.GlobalFiles.RangeFilesByPackage("tarn.v1", func(file protoreflect.FileDescriptor) bool {
		for i := range file.Services().Len() {
			for list, j := file.Services().Get(i).Methods(), 0; j < list.Len(); j++ {
				name := Method(list.Get(j).Name())
				if _, listed := methods[name]; !listed && takesShare(list.Get(j)) {
					t.Errorf("%s has no row", name)
				}
				known[name] = true
			}
		}
		return true
	})
	for method, row := range methods {
		if name, _, _ := strings.Cut(string(method), " "); !known[Method(name)] {
			t.Errorf("%s is no method", method)
		}
		for _, r := range []reach{row.single, row.group, row.member, row.writable, row.backup} {
			if r.refusal != "" && !regexp.MustCompile(`(tarn|zfs) [a-z]+`).MatchString(r.refusal) {
				t.Errorf("the refusal of %s names no command: %s", method, r.refusal)
			}
		}
	}
}

// manualRows has the methods behind each row of the manual's table of the kinds of shares.
var manualRows = map[string][]Method{
	"add a replica":                              {"CreateReplica", "CheckReplica"},
	"continue from another tool's copy":          {"CreateReplica from_dataset", "ManageReplicaPreview"},
	"promote a copy":                             {"PromoteReplica", "CheckPromotion", "PreviewPromotion"},
	"allow NFS clients":                          {"AllowAccess"},
	"change the mapping of clients' users":       {"SetShareSpecs member_keys"},
	"keep a history":                             {"GetShareHistory", "GetShareRetention", "SetReplicaKeep"},
	"take a user's snapshot":                     {"CreateSnapshot"},
	"keep an earlier state as a user's snapshot": {"CreateSnapshot at", "ManageSnapshot"},
	"make a share of the past":                   {"CreateShare from_share_id"},
	"revert":                                     {"RevertShare"},
	"change the RPO and other settings":          {"SetShareSpecs"},
	"resize with tarn":                           {"ExtendShare", "ShrinkShare"},
	"delete softly":                              {"SoftDeleteShare"},
	"unmanage, and keep the datasets":            {"UnmanageShare"},
}

// A cell of that table says "no" exactly where the methods of its row refuse.
func TestManualSaysWhatEachKindOfShareCanDo(t *testing.T) {
	page, err := os.ReadFile("../docs/start/concepts.md")
	if err != nil {
		t.Fatal(err)
	}
	columns := []string{"single share", "tree", "one member", "writable share", "backup"}
	_, table, _ := strings.Cut(string(page), "| you can | "+strings.Join(columns, " | ")+" |\n")
	table, _, _ = strings.Cut(table, "\n\n")
	lines := strings.Split(table, "\n")[1:]
	if len(lines) != len(manualRows) {
		t.Fatalf("the table with the columns %q has %d rows, want %d", columns, len(lines), len(manualRows))
	}
	for _, line := range lines {
		cells := strings.Split(strings.Trim(line, "| "), " | ")
		task, answers := cells[0], cells[1:]
		if manualRows[task] == nil || len(answers) != len(columns) {
			t.Fatalf("unknown or incomplete row: %s", line)
		}
		for _, method := range manualRows[task] {
			row, known := methods[method]
			if !known {
				t.Fatalf("%s has no row", method)
			}
			for i, r := range []reach{row.single, row.group, row.member, row.writable, row.backup} {
				if (answers[i] == "no") != (r.refusal != "") {
					t.Errorf("%s, %s: the manual says %q, but the refusal of %s is %q", task, columns[i], answers[i], method, r.refusal)
				}
			}
		}
	}
}
