package api

import (
	"context"
	"slices"
	"sync"

	"tarn/controlplane/gate"
	tarnv1 "tarn/proto/tarn/v1"
)

// permissions implements tarnv1connect.PermissionServiceHandler.
type permissions struct{ *core }

var actionNames = sync.OnceValue(func() (names []string) {
	for _, a := range gate.Actions() {
		names = append(names, a.Name)
	}
	slices.Sort(names)
	return names
})

// GetPermissions implements tarnv1connect.PermissionServiceHandler, on any node.
func (s *permissions) GetPermissions(ctx context.Context, _ *tarnv1.GetPermissionsRequest) (*tarnv1.Permissions, error) {
	who, rules := gate.From(ctx), s.Policies.Policy()
	out := &tarnv1.Permissions{User: who.User()}
	for _, action := range actionNames() {
		if !who.May(rules, action) {
			continue
		}
		if out.Actions = append(out.Actions, action); rules.NeedsReason(action) {
			out.ReasonRequired = append(out.ReasonRequired, action)
		}
	}
	return out, nil
}
