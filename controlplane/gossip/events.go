package gossip

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"sync"

	"github.com/hashicorp/memberlist"

	"tarn/internal/loop"
)

// State is a member's liveness, as the ring sees it.
type State uint8

// The states of a member.
const (
	StateAlive  State = 1 + iota
	StateFailed       // unreachable, as far as gossip can tell
	StateLeft         // announced its departure
)

// String returns the state's name for tables and labels.
func (s State) String() string {
	switch s {
	case StateAlive:
		return "alive"
	case StateFailed:
		return "failed"
	case StateLeft:
		return "left"
	}
	return "unknown"
}

// Member is a copy of the ring's information on one host.
type Member struct {
	Name  string // host id
	Addr  string // gossip address, IP:port
	State State
	Meta  Meta
}

// Event says that a member changed, or that two hosts claim one name.
type Event struct {
	Member Member // newest state
	// ConflictAddr is not empty if another host at this address claims the
	// member's name: an alarm, both are to be quarantined.
	ConflictAddr string
	// Refused is the reason why the member was rejected. Repeated refusals of the same name and
	// address give only one event, until that member's state changes.
	Refused error
}

// table is the ring's own member list, with the queue of undelivered events. memberlist calls its
// methods with locks held, so they only copy data and return at once.
type table struct {
	self    string
	accept  func(Member) error
	refused func(Member, error)
	wake    chan struct{} // buffer of one; signals that pending is not empty

	mu        sync.Mutex
	members   map[string]Member
	pending   map[string]Event
	told      map[string]string // address of each refused member that was reported already, by name
	conflicts uint64
	rejected  uint64
}

// maxTold limits the size of table.told, since rejected peers can invent any number of names.
const maxTold = 1024

func newTable(cfg Config) *table {
	return &table{
		self:    cfg.Meta.HostID,
		accept:  cfg.Accept,
		refused: cfg.Refused,
		told:    map[string]string{},
		wake:    make(chan struct{}, 1),
		members: map[string]Member{},
		pending: map[string]Event{},
	}
}

func memberOf(n *memberlist.Node, state State) (Member, error) {
	meta, err := decodeMeta(n.Meta)
	return Member{Name: n.Name, Addr: n.Address(), State: state, Meta: meta}, err
}

// NotifyJoin implements memberlist.EventDelegate.
func (t *table) NotifyJoin(n *memberlist.Node) { t.update(n, StateAlive) }

// NotifyUpdate implements memberlist.EventDelegate.
func (t *table) NotifyUpdate(n *memberlist.Node) { t.update(n, StateAlive) }

// NotifyLeave implements memberlist.EventDelegate.
func (t *table) NotifyLeave(n *memberlist.Node) {
	t.update(n, StateFailed)
}

func (t *table) update(n *memberlist.Node, state State) {
	m, err := memberOf(n, state)
	t.mu.Lock()
	defer t.mu.Unlock()
	if err != nil {
		// NotifyAlive rejects invalid metadata, so this is unexpected. Keep the previous metadata.
		m.Meta = t.members[m.Name].Meta
	}
	if state == StateFailed && m.Meta.Leaving {
		m.State = StateLeft
	}
	t.members[m.Name] = m
	delete(t.told, m.Name)
	t.post(Event{Member: m})
}

// post queues an event in place of the member's pending one, but keeps a pending conflict or refusal.
func (t *table) post(e Event) {
	e.ConflictAddr = cmp.Or(e.ConflictAddr, t.pending[e.Member.Name].ConflictAddr)
	if e.Refused == nil {
		e.Refused = t.pending[e.Member.Name].Refused
	}
	t.pending[e.Member.Name] = e
	loop.Wake(t.wake)
}

// NotifyConflict implements memberlist.ConflictDelegate.
func (t *table) NotifyConflict(existing, other *memberlist.Node) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.conflicts++
	m, ok := t.members[existing.Name]
	if !ok {
		m = Member{Name: existing.Name, Addr: existing.Address(), State: StateAlive}
	}
	t.post(Event{Member: m, ConflictAddr: other.Address()})
}

// NotifyAlive implements memberlist.AliveDelegate: an error keeps the member out.
func (t *table) NotifyAlive(n *memberlist.Node) error {
	m, err := t.admit(n)
	if err == nil {
		return nil
	}
	if t.refused != nil {
		t.refused(m, err)
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	t.rejected++
	if t.told[m.Name] != m.Addr && len(t.told) < maxTold {
		t.told[m.Name] = m.Addr
		t.postRefusal(m, err)
	}
	return err
}

// postRefusal queues a refusal. If a member of that name is in the ring or has a pending event, the
// event keeps that member's state instead of the refused one's.
func (t *table) postRefusal(m Member, err error) {
	e, waits := t.pending[m.Name]
	if !waits {
		e.Member = m
		if old, in := t.members[m.Name]; in {
			e.Member = old
		}
	}
	e.Refused = err
	t.post(e)
}

func (t *table) admit(n *memberlist.Node) (Member, error) {
	m, err := memberOf(n, StateAlive)
	if err != nil {
		return m, err
	}
	if m.Name != m.Meta.HostID {
		return m, fmt.Errorf("%w: member %q calls itself host %q", ErrMeta, m.Name, m.Meta.HostID)
	}
	// memberlist itself detects another member that uses this host's name.
	if t.accept != nil && m.Name != t.self {
		return m, t.accept(m)
	}
	return m, nil
}

// take removes and returns the pending events, sorted by member name.
func (t *table) take() []Event {
	t.mu.Lock()
	defer t.mu.Unlock()
	events := slices.SortedFunc(maps.Values(t.pending), func(a, b Event) int {
		return cmp.Compare(a.Member.Name, b.Member.Name)
	})
	clear(t.pending)
	return events
}

// list returns all members, sorted by name. It omits those that accept now rejects, because memberlist
// never evicts a member.
func (t *table) list() []Member {
	t.mu.Lock()
	all := slices.SortedFunc(maps.Values(t.members), func(a, b Member) int {
		return cmp.Compare(a.Name, b.Name)
	})
	t.mu.Unlock()
	return slices.DeleteFunc(all, func(m Member) bool {
		return t.accept != nil && m.Name != t.self && t.accept(m) != nil
	})
}
