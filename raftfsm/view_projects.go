package raftfsm

import (
	"iter"
	"maps"
	"slices"

	raftv1 "tarn/proto/tarn/raft/v1"
)

// HasProject reports whether Projects contains name. It avoids the full scan for a project that has a
// quota or any usage.
func (v *View) HasProject(name string) bool {
	if _, ok := v.QuotaLimits(name, "", ""); ok || v.used(name, "", "") != (amounts{}) {
		return true
	}
	return slices.Contains(v.Projects(), name)
}

// Projects returns the sorted names of all projects that appear in shares, snapshots, quotas, users,
// share types or join tokens. It reads shares and snapshots through their usage rows, and scans the
// other tables.
func (v *View) Projects() []string {
	names := map[string]bool{}
	for u := range v.usage.all() {
		names[u.project] = true
	}
	for q := range v.quotas.all() {
		names[q.GetProjectId()] = true
	}
	for u := range v.users.all() {
		if u.GetUser().GetRevokedAt() == nil {
			names[u.GetUser().GetProjectId()] = true
		}
	}
	for t := range v.types.all() {
		for _, p := range t.GetProjectAccess() {
			names[p] = true
		}
	}
	for t := range v.tokens.all() {
		names[t.GetProjectId()] = true
	}
	delete(names, "")
	return slices.Sorted(maps.Keys(names))
}

// JoinTokens yields the join tokens that have not expired by the state's clock, including used ones.
func (v *View) JoinTokens() iter.Seq[*raftv1.JoinToken] {
	return func(yield func(*raftv1.JoinToken) bool) {
		for t := range v.tokens.all() {
			if at := t.GetExpiresAt(); at != nil && !at.AsTime().After(v.lastTime) {
				continue
			}
			if !yield(t) {
				return
			}
		}
	}
}
