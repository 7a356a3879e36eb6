package sim

import (
	"slices"
	"testing"

	tarnv1 "tarn/proto/tarn/v1"
)

// expectations are steps for stories that allow less time than the laws do.
var expectations = []event{
	{"idle-with-rpo", 0, nil, (*world).idleWithRPO},
	{"expect-server", 0, nil, (*world).expectServer},
	{"expect-no-server", 0, nil, (*world).expectNoServer},
	{"expect-no-acls", 0, nil, (*world).expectNoACLs},
	{"expect-members", 0, nil, (*world).expectMembers},
	{"expect-no-failure", 0, nil, (*world).expectNoFailure},
	{"expect-offers-taken", 0, nil, (*world).expectOffersTaken},
	{"offer-sibling", 0, nil, (*world).offerSibling},
	{"expect-offer-left", 0, nil, (*world).expectOfferLeft},
	{"expect-denied", 0, nil, (*world).expectDenied},
	{"expect-copy", 0, nil, (*world).expectCopy},
	{"expect-given-back", 0, nil, (*world).expectGivenBack},
	{"expect-problem", 0, nil, (*world).expectProblem},
}

// idleWithRPO takes a tree and its RPO. The writes end, since the laws know only one RPO.
func (w *world) idleWithRPO(args []string) error {
	for _, s := range w.oracle.log.MembersOf(w.oracle.share(args[0])) {
		w.oracle.idle[s.GetName()] = true
	}
	w.oracle.idle[args[0]] = true
	w.wait(firstRoundTime)
	return w.setSpecs(args[0], map[string]string{"tarn:rpo": args[1]})
}

func (w *world) expectServer(args []string) error {
	if w.serverOf(args[0]) != w.machine(args[1]) {
		w.broken(settles, "%s does not serve %s", args[1], args[0])
	}
	return nil
}

func (w *world) expectNoServer(args []string) error {
	if m := w.serverOf(args[0]); m != nil {
		w.broken(settles, "%s serves %s", m.name, args[0])
	}
	return nil
}

func (w *world) expectDenied(args []string) error {
	if _, pending := w.oracle.log.AccessRule(w.oracle.denials.denied[args[0]].GetId()); pending {
		w.broken(settles, "the denial of %s is not done", args[0])
	}
	return nil
}

func (w *world) expectMembers(args []string) error {
	var names []string
	for _, m := range w.oracle.log.MembersOf(w.oracle.share(args[0])) {
		names = append(names, m.GetMemberName())
	}
	if slices.Sort(names); !slices.Equal(names, args[1:]) {
		w.broken(settles, "the members of %s are %v", args[0], names)
	}
	return nil
}

func (w *world) expectNoFailure([]string) error {
	status, err := ask(w, w.api.Operator.GetStatus, &tarnv1.GetStatusRequest{})
	for _, count := range status.GetProblemCounts() {
		switch count.GetKind() {
		case tarnv1.ProblemKind_PROBLEM_KIND_SHARE_NOT_SERVED, tarnv1.ProblemKind_PROBLEM_KIND_SHARE_ERROR,
			tarnv1.ProblemKind_PROBLEM_KIND_REPLICA_FAILING:
			w.broken(settles, "the status has %v: %v", count, status.GetProblems())
		}
	}
	return err
}

func TestForcedPromotionDoesNotWaitForADestroyedMember(t *testing.T) {
	for name, story := range map[string]struct {
		shape shape
		steps string
	}{
		"its lease ends": {withWitness, `
			0s no-instant a
			0s share b s1 readable manual
			0s zfs-destroy a/m/n
			8s force a s2
			25s expect-server a s2`},
		"no proof can come": {twoServers, `
			0s zfs-destroy a/m/n
			5s force a s2
			10s expect-server a s1
			20s expect-members a m`},
		"it would hold the instant back": {withWitness, `
			25s zfs-destroy a/m/n
			5s force a s2
			30s expect-members a m
			0s expect-server a s1`},
	} {
		t.Run(name, func(t *testing.T) {
			replay(t, 1, cluster{Shape: story.shape, Hosts: 2}, "0s tree a s1 s2 manual \n 0s calm"+story.steps)
		})
	}
}

// The second destroy waits until the new owner has released the hold that it had as a copy.
func TestForcedPromotionEndsWhenNoHostHasAMember(t *testing.T) {
	replay(t, 1, cluster{Shape: threeNodes, Hosts: 2}, `
		0s tree a s1 s2 manual
		0s calm
		1s zfs-destroy a/m
		3s off s1
		0s boot s1
		2s force a s2
		0s cut s1 s2
		90s zfs-destroy a/m
		0s mend-links
		2s force a s1
		70s expect-members a
	`)
}

func TestDestroyedMemberDoesNotStayForALongRPO(t *testing.T) {
	for name, steps := range map[string]string{
		"healthy copy": "0s zfs-destroy a/m/n \n 40s",
		"copy is off":  "0s off s2 \n 20s zfs-destroy a/m/n \n 140s",
	} {
		t.Run(name, func(t *testing.T) {
			replay(t, 1, cluster{Shape: withWitness, Hosts: 2}, `
				0s tree a s1 s2 manual
				0s calm
				0s idle-with-rpo a 20m
				20s wait
				`+steps+` expect-members a m
				0s delete-share a
			`)
		})
	}
}

func TestDestroyedMemberThatStaysIsNoFailure(t *testing.T) {
	replay(t, 1, cluster{Shape: withWitness, Hosts: 2}, `
		0s tree a s1 s2 manual
		0s calm
		25s slow-member a/m 90s
		10s zfs-destroy a/m/n
		50s expect-members a m m/n
		0s expect-no-failure
	`)
}

func TestFormerOwnerFollowsTheInstantAfterADestroyAndARename(t *testing.T) {
	replay(t, 1, cluster{Shape: withWitness, Hosts: 2}, `
		0s tree a s1 s2 manual
		0s calm
		25s slow-member a 1m
		5s zfs-destroy a/m/n
		20s zfs-rename a/m a/o
		10s off s1
		20s force a s2
		30s boot s1
		1m expect-no-failure
	`)
}
