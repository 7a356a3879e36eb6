package pledges

// A lease, the leader's wait and a pledge all end with the next tick. Messages may take any number of ticks.

// list is a version of the pledging copies, as bits. Without copies it gives a standing right, unless it is withdrawn.
type list struct {
	copies, version int8
	withdrawn       bool
}

// terms are the contents of a grant. Epoch 0 means none.
type terms struct {
	list
	epoch int8
}

// right is a grant on its way, or at the owner.
type right struct {
	terms
	runs bool
}

func (r right) writes() bool { return r.runs || r.epoch != 0 && r.copies == 0 && !r.withdrawn }

// ticket is a question or a pledge. Epoch 0 means none.
type ticket struct {
	epoch int8
	runs  bool // its lease
}

type copyHost struct {
	follows, mark, acked int8 // epochs: of its assignment, which is 0 if sealed; of its dataset; of its seal
	pledged              bool
	question, answer     ticket // on their way
	held                 ticket // by the owner
}

type world struct {
	logged          terms
	bound, target   int8 // as bits
	plain           bool // the log has no list
	leased, movedOn bool
	confirmed       int8 // a version, on its way to the leader

	grant  right
	rights [2]right // of a group's share and of a member
	saved  terms
	relied int8 // the versions, as bits, under which a lease by pledges runs
	copies [2]copyHost
}

// scope says what may happen.
type scope struct {
	copies, members                      int
	changes                              int8
	cancel, restarts, restore, withdraws bool
}

// stepper yields the worlds that follow w, if one rule is left out.
type stepper struct {
	scope
	without rule
	w       world
	emit    func(world)
}

func (s stepper) has(r rule) bool { return s.without != r }

func (s stepper) step(possible bool, change func(n *world)) {
	if possible {
		n := s.w
		change(&n)
		s.emit(n)
	}
}

func (s stepper) all() {
	s.step(true, tick)
	s.leader()
	s.owner()
	for i := range s.copies {
		s.promotion(i)
		s.copyHost(i)
	}
}

func tick(n *world) {
	n.leased, n.grant.runs, n.relied = false, false, 0
	for i := range n.copies {
		c := &n.copies[i]
		n.rights[i].runs, c.pledged, c.question.runs, c.answer.runs, c.held = false, false, false, false, ticket{}
	}
}

func (s stepper) leader() {
	w := s.w
	calm := w.target == 0 && !w.movedOn
	mayChange := calm && !w.logged.withdrawn && w.logged.version <= s.changes
	s.step(calm, func(n *world) { n.grant, n.leased = right{w.logged, true}, true })
	s.step(!w.movedOn && (w.confirmed == w.logged.version || !s.has(ownerConfirms)), func(n *world) { n.bound, n.plain = w.logged.copies, w.logged.withdrawn })
	for i := range s.copies {
		s.step(mayChange, func(n *world) {
			if n.logged.list = (list{copies: w.logged.copies ^ 1<<i, version: w.logged.version + 1}); s.has(dropUnbinds) {
				n.bound &= n.logged.copies
			}
		})
	}
	s.step(mayChange && s.withdraws, func(n *world) {
		n.logged.list, n.plain = list{version: w.logged.version + 1, withdrawn: true}, !s.has(withdrawalIsConfirmed)
	})
	s.step(mayChange && s.restore, func(n *world) {
		if n.logged.list, n.bound, n.leased = (list{copies: 1, version: w.logged.version + 1}), 1, true; s.has(restoreUnbinds) {
			n.bound = 0
		}
	})
	s.step(s.cancel && w.target != 0 && w.logged.epoch == 1, func(n *world) { n.target, n.logged.epoch = 0, 2 })
}

func (s stepper) promotion(i int) {
	w, c, bit := s.w, s.w.copies[i], int8(1)<<i
	s.step(w.target == 0 && !w.movedOn, func(n *world) { n.target = bit })
	ended := c.acked == w.logged.epoch || c.acked != 0 && !s.has(sealIsOfThisPromotion)
	s.step(w.target == bit && (w.plain || ended && w.bound&bit != 0) && (!w.leased || !s.has(leaderWaits)), func(n *world) {
		n.movedOn, n.target, n.logged.epoch = true, 0, w.logged.epoch+1
	})
}

func (s stepper) owner() {
	w := s.w
	for i := range 1 + s.members {
		s.step(w.grant.epoch != 0, func(n *world) {
			if n.rights[i] = (right{w.grant.terms, w.grant.runs || w.rights[i].runs}); i > 0 && !s.has(membersUseGroupsList) {
				n.rights[i].copies = 0
			}
		})
		s.step(s.allPledged(w.rights[i]), func(n *world) { n.rights[i].runs, n.relied = true, w.relied|1<<w.rights[i].version })
	}
	version := w.rights[0].version
	s.step((w.relied&^(1<<version) == 0 || !s.has(oldRightsEndFirst)) &&
		(s.members == 0 || w.rights[1].version == version || !s.has(membersConfirmToo)) &&
		(!s.restarts || w.saved.version == version || !s.has(savedListEndsFirst)), func(n *world) { n.confirmed = version })
	s.step(s.restarts, func(n *world) { n.saved = w.rights[0].terms })
	s.step(s.restarts, func(n *world) { n.rights[0].terms, n.grant = w.saved, right{} })
}

func (s stepper) allPledged(r right) bool {
	var pledged int8
	for i, c := range s.w.copies {
		if c.held == (ticket{s.w.rights[0].epoch, true}) {
			pledged |= r.copies & (1 << i)
		}
	}
	return pledged != 0 && (pledged == r.copies || !s.has(allCopiesPledge))
}

func (s stepper) copyHost(i int) {
	w, c := s.w, s.w.copies[i]
	step := func(possible bool, change func(*copyHost)) { s.step(possible, func(n *world) { change(&n.copies[i]) }) }
	step(w.target == 1<<i, func(n *copyHost) { n.follows, n.mark = 0, w.logged.epoch+1 })
	step(w.target != 1<<i, func(n *copyHost) { n.follows, n.mark = w.logged.epoch, w.logged.epoch })
	step(w.rights[0].copies&(1<<i) != 0, func(n *copyHost) { n.question = ticket{w.rights[0].epoch, true} })
	willing := (c.follows == c.question.epoch || !s.has(pledgeIsForOneEpoch)) && (c.mark == c.follows || !s.has(sealIsDurable))
	step(c.question.epoch != 0 && c.follows != 0 && willing, func(n *copyHost) { n.answer, n.question, n.pledged = c.question, ticket{}, true })
	step(c.answer.epoch != 0, func(n *copyHost) {
		n.held, n.answer = ticket{c.answer.epoch, c.answer.runs || !s.has(leaseCountsFromTicket)}, ticket{}
	})
	step(c.follows == 0 && (!c.pledged || !s.has(targetWaits)), func(n *copyHost) { n.acked = c.mark - 1 })
	step(s.restarts, func(n *copyHost) { n.follows, n.pledged = 1, s.has(startCountsAsPledge) })
}
