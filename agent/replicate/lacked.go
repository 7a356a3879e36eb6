package replicate

import (
	"fmt"

	"tarn/agent/inventory"
	"tarn/agent/properties"
	"tarn/internal/display"
	tarnv1 "tarn/proto/tarn/v1"
)

// A copy may be promoted although it could not set the share's access properties. It becomes the owner only once it has
// them, or a person has waived them.

// hasStaleLack reports whether an owner's mark still names properties that it lacked as a copy.
func (s *state) hasStaleLack() bool {
	return s.f.marks.Role == inventory.RolePrimary && len(properties.Lacked(s.f.ds.User)) > 0
}

// lacksProperties is the refusal to serve a dataset without these assignments.
type lacksProperties struct{ assignments, dataset string }

// Error implements error.
func (e lacksProperties) Error() string {
	return fmt.Sprintf("it is not served, because the wrong people could use its files: the share has %s, which cannot be set on this host. "+
		"Upgrade ZFS there and restart the agent, or promote another replica with --force, if it has one. "+
		"Or give all replicas the properties that it has here: run `zfs inherit -r %s %s` there", e.assignments, properties.Mark, display.ShellWord(e.dataset))
}

// lackedPropertiesRules returns the rules that give a promoted copy the access properties that it lacks.
func lackedPropertiesRules(s *state) []rule {
	lack := lacksProperties{s.f.marks.Lacks(s.f.ds.User), s.l.dataset()}
	if lack.assignments == "" {
		return nil
	}
	return []rule{
		may(s.propertiesDue(), do(doProperties)),
		must(true, refuse(tarnv1.ReplicaErrorCode_REPLICA_ERROR_CODE_PROPERTIES_DIFFER, lack)),
	}
}
