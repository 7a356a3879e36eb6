package raftfsm

import (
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
		for _, r := range []reach{row.single, row.group, row.member, row.writable} {
			if r.refusal != "" && !regexp.MustCompile(`(tarn|zfs) [a-z]+`).MatchString(r.refusal) {
				t.Errorf("the refusal of %s names no command: %s", method, r.refusal)
			}
		}
	}
}
