package sim

import (
	"slices"

	"google.golang.org/protobuf/proto"

	"tarn/controlplane/assignment"
	tarnv1 "tarn/proto/tarn/v1"
)

// checkChangesAreSent demands that a host which polls a node for changes gets each assignment that has changed there.
func (o *oracle) checkChangesAreSent(n *node) {
	before, now := n.lastView, n.state.View()
	if n.lastView = now; before == nil || before.Index() >= now.Index() {
		return
	}
	for host := range before.Hosts() {
		had, revision := assignment.ForHost(before, host.GetId())
		due, _ := assignment.ForHost(now, host.GetId())
		sent := assignment.Answer(now, &tarnv1.AssignmentsRequest{HostId: host.GetId(), AfterRevision: revision, TakesChanges: true})
		for _, a := range due {
			isSame := func(other *tarnv1.Assignment) bool { return proto.Equal(a, other) }
			if slices.ContainsFunc(had, isSame) || slices.ContainsFunc(sent.GetAssignments(), isSame) {
				continue
			}
			if missed := changedFields(a, had); !isOnlyBackground(a, missed) {
				o.w.broken(settles, "%s is not told that its assignment of %q has changed in %s", host.GetName(), a.GetShareName(), missed)
			}
		}
	}
}

// isOnlyBackground reports whether an order to remove a replica differs only in what has become of its share since. The host
// might have carried it out before.
func isOnlyBackground(a *tarnv1.Assignment, changed []string) bool {
	isOrder := func(field string) bool { return field != "lineage" && field != "group_replica_id" }
	return a.GetRole() == tarnv1.Role_ROLE_DELETING && !slices.ContainsFunc(changed, isOrder)
}

// changedFields names the fields in which an assignment differs from the former one of its replica.
func changedFields(a *tarnv1.Assignment, former []*tarnv1.Assignment) (names []string) {
	i := slices.IndexFunc(former, func(other *tarnv1.Assignment) bool { return other.GetReplicaId() == a.GetReplicaId() })
	if i < 0 {
		return []string{"all"}
	}
	fields := a.ProtoReflect().Descriptor().Fields()
	for n := range fields.Len() {
		if f := fields.Get(n); !a.ProtoReflect().Get(f).Equal(former[i].ProtoReflect().Get(f)) {
			names = append(names, f.TextName())
		}
	}
	return names
}
