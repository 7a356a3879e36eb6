package pledges

import "testing"

type rule string

const (
	ownerConfirms         rule = "the owner confirms a list before it binds"
	oldRightsEndFirst     rule = "rights from older lists end first"
	dropUnbinds           rule = "a dropped copy is unbound"
	allCopiesPledge       rule = "all copies pledge"
	leaseCountsFromTicket rule = "the lease counts from the ticket"
	targetWaits           rule = "the target waits for its last pledge"
	leaderWaits           rule = "the leader waits for its last grant"
	pledgeIsForOneEpoch   rule = "a pledge is for one epoch"
	sealIsOfThisPromotion rule = "the seal is of this promotion"
	sealIsDurable         rule = "the seal is durable"
	startCountsAsPledge   rule = "a start counts as a pledge"
	savedListEndsFirst    rule = "the saved list is replaced first"
	restoreUnbinds        rule = "a restore unbinds"
	membersUseGroupsList  rule = "members use the group's list"
	membersConfirmToo     rule = "the rights of members count in a confirmation"
	withdrawalIsConfirmed rule = "the withdrawal of a list is confirmed"
)

// search returns whether the former owner can write after a failover, and how many worlds follow a failover.
func search(in scope, without rule) (twoWriters bool, worlds, movedOn int) {
	first := terms{list{copies: 1, version: 1}, 1}
	start := world{logged: first, bound: 1, saved: first, copies: [2]copyHost{{follows: 1, mark: 1}, {follows: 1, mark: 1}}}
	for i := range 1 + in.members {
		start.rights[i].terms = first
	}
	seen := map[world]bool{start: true}
	for queue := []world{start}; len(queue) > 0 && !twoWriters; queue = queue[1:] {
		w := queue[0]
		if w.movedOn {
			movedOn, twoWriters = movedOn+1, w.rights[0].writes() || w.rights[1].writes()
		}
		stepper{in, without, w, func(n world) {
			if !seen[n] {
				seen[n], queue = true, append(queue, n)
			}
		}}.all()
	}
	return twoWriters, len(seen), movedOn
}

// Each scope has one writer, and two without any of the rules that it lists. The scopes without rules are slow.
func TestPledges(t *testing.T) {
	for name, c := range map[string]struct {
		scope
		needs []rule
	}{
		"two copies":              {scope{copies: 2, changes: 1}, []rule{ownerConfirms, oldRightsEndFirst, dropUnbinds, allCopiesPledge}},
		"cancelled":               {scope{copies: 1, changes: 2, cancel: true}, []rule{leaseCountsFromTicket, targetWaits, leaderWaits, pledgeIsForOneEpoch, sealIsOfThisPromotion}},
		"restarts":                {scope{copies: 1, changes: 2, restarts: true}, []rule{sealIsDurable, startCountsAsPledge, savedListEndsFirst}},
		"restore":                 {scope{copies: 1, changes: 3, restore: true}, []rule{restoreUnbinds}},
		"group":                   {scope{copies: 1, changes: 2, members: 1}, []rule{membersUseGroupsList, membersConfirmToo}},
		"withdrawal":              {scope{copies: 1, changes: 2, withdraws: true}, []rule{withdrawalIsConfirmed}},
		"two copies, two changes": {scope: scope{copies: 2, changes: 2}},
		"all faults together":     {scope: scope{copies: 1, changes: 1, cancel: true, restarts: true, restore: true, withdraws: true}},
	} {
		t.Run(name, func(t *testing.T) {
			if c.needs == nil && testing.Short() {
				t.Skip("skipped: a large search; run make suite-model")
			}
			two, worlds, movedOn := search(c.scope, "")
			if t.Logf("%d worlds, %d after a failover", worlds, movedOn); two || movedOn == 0 {
				t.Error("there are two writers, or no failover")
			}
			for _, r := range c.needs {
				if two, _, _ := search(c.scope, r); !two {
					t.Errorf("one writer without the rule that %s", r)
				}
			}
		})
	}
}
