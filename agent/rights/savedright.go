package rights

import (
	"time"

	"tarn/agent/lease"
)

// worth says whether an agent that starts may use a saved right.
type worth int

const (
	void    worth = iota // the replica waits for a leader
	resumed              // the agent goes on with the right
	dormant              // the agent uses the right only if no leader answers
)

// savedFacts are the facts about a saved right that decide its worth.
type savedFacts struct {
	right lease.Right
	// now is the time on the clock of right.Until.
	now time.Duration
	// bootKnown is false on a machine that cannot tell its boots apart. sameBoot is true if the right was saved on this
	// machine, and since its last boot.
	bootKnown, sameBoot bool
	// poolHere is false if the replica's pool has been renamed or taken out.
	poolHere  bool
	reverting bool
	// copied is true if the replica or its group has ever been sent to another host that could take it over.
	copied bool
}

// worth decides whether a saved right counts. docs/operate/fencing.md has the same table.
func (f savedFacts) worth() worth {
	switch {
	case !f.bootKnown, !f.poolHere, f.reverting:
		return void
	case !f.sameBoot && f.right.Standing && f.right.Terms.AfterBoot && !f.copied:
		return dormant
	case !f.sameBoot:
		return void
	case f.right.Standing, f.right.Until > f.now:
		return resumed
	case len(f.right.Terms.Copies) > 0: // it permits writes once they have all pledged
		return resumed
	}
	return void
}
