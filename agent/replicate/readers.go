package replicate

import (
	"time"

	"tarn/agent/inventory"
	tarnv1 "tarn/proto/tarn/v1"
)

// A person may mount a replica read-only that tarn does not mount. That mount stays until it is in the way.

// onlyRead reports whether the dataset has such a mount.
func (s *state) onlyRead() bool {
	if !s.mounted() && !s.f.astray || !s.f.ds.ReadOnly || s.kind() != "" || !s.foundMount || s.crowdsOut {
		return false
	}
	if s.following() {
		return s.f.marks.Role == inventory.RoleReplica && !s.readable() && !s.isTarget() && !s.offPath() && len(s.differing()) == 0
	}
	return s.a.GetRole() == tarnv1.Role_ROLE_ACTIVE && s.f.marks.Role == inventory.RolePrimary && !s.held && !s.a.GetPaused()
}

// clearingLasts is how long the members give up such mounts after one has failed to unmount. Each looks in that time.
const clearingLasts = 2 * maintainEvery

// askToClear notes that a member cannot be unmounted, perhaps because of one below it.
func (t *Team) askToClear() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.clearUntil = time.Now().Add(clearingLasts)
}

func (t *Team) clears() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return time.Now().Before(t.clearUntil)
}
