package stream

import (
	"math/rand/v2"
	"sync"
	"time"
)

// Ticket asks the host of some copies for pledges (docs/internals/design/0012-pledges.md). It travels in the answer to
// a poll, and the next poll brings the pledges.
type Ticket struct {
	Nonce uint64 `json:"nonce"`
	// Machine is Host.machine of the asking host.
	Machine   string     `json:"machine"`
	Questions []Question `json:"questions"`
}

// Question asks for the pledge that the replica Copy will not take over from Owner for the time Wait.
type Question struct {
	Owner string        `json:"owner"`
	Copy  string        `json:"copy"`
	Epoch uint64        `json:"epoch"`
	Wait  time.Duration `json:"wait_ns"`
	// Served is true if the owner serves the share at present.
	Served bool `json:"served,omitempty"`
}

// pledges answer the questions of a Ticket, in their order.
type pledges struct {
	Nonce uint64 `json:"nonce"`
	Given []bool `json:"given"`
}

// Tickets holds the tickets of a source host. The zero value has none. It is safe for concurrent use.
type Tickets struct {
	mu    sync.Mutex
	peers map[string]*peerTickets
}

type peerTickets struct {
	next chan issued // the newest ticket that has not left
	out  issued
}

type issued struct {
	*Ticket
	answered func(given []bool)
}

// of returns the tickets of a peer. The caller holds t.mu.
func (t *Tickets) of(peer string) *peerTickets {
	if t.peers == nil {
		t.peers = map[string]*peerTickets{}
	}
	if t.peers[peer] == nil {
		t.peers[peer] = &peerTickets{next: make(chan issued, 1)}
	}
	return t.peers[peer]
}

// Issue sends a ticket with a peer's present or next poll, in place of one that has not left. answered is called at most once.
func (t *Tickets) Issue(peer string, ticket Ticket, answered func(given []bool)) {
	t.mu.Lock()
	defer t.mu.Unlock()
	next := t.of(peer).next
	select {
	case <-next:
	default:
	}
	ticket.Nonce = rand.Uint64()
	next <- issued{&ticket, answered}
}

// polled takes the pledges of a poll, which may be nil. It returns the channel of the peer's next ticket.
func (t *Tickets) polled(peer string, said *pledges) <-chan issued {
	t.mu.Lock()
	defer t.mu.Unlock()
	p := t.of(peer)
	if said != nil && p.out.Ticket != nil && said.Nonce == p.out.Nonce && len(said.Given) == len(p.out.Questions) {
		p.out.answered(said.Given)
		p.out = issued{}
	}
	return p.next
}

// leaves records the ticket that a peer is about to get.
func (t *Tickets) leaves(peer string, ticket issued) *Ticket {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.of(peer).out = ticket
	return ticket.Ticket
}

// pledge returns the answer to a ticket, which may be nil.
func (f *Feed) pledge(host string, ticket *Ticket) *pledges {
	if ticket == nil || f.cfg.Pledge == nil {
		return nil
	}
	answer := &pledges{Nonce: ticket.Nonce}
	for _, q := range ticket.Questions {
		answer.Given = append(answer.Given, f.cfg.Pledge(host, ticket.Machine, q))
	}
	return answer
}
