package pair

import (
	"fmt"
	"time"
)

// patience is how long an agent of the other server waits for the first answer of its node. A node that is broken must
// not keep that server's copies from following.
const patience = time.Minute

// arrival is the first attempt of an agent's session to register.
type arrival struct {
	session string
	at      time.Time
}

// OthersAddress returns the address of the other node, or "".
func (p *Pair) OthersAddress() string { return p.other.Load().Addr }

// OthersDiscarded returns the ids of the discarded logs that the other node had at the last poll.
func (p *Pair) OthersDiscarded() []string { return p.said.Load().GetDiscardedLogIds() }

// CheckArrival returns an error while a new session of the other server's agent has to wait: that server may have
// denied clients in a log of its own, and this log would admit them there again. recorded reports whether this log has
// taken up a discarded one. restarted means that the former session followed this log a moment ago; its shares then do
// not wait for a silent node.
func (p *Pair) CheckArrival(session string, restarted bool, recorded func(id string) bool) error {
	r, said := p.other.Load(), p.said.Load()
	if first := p.arrival.Load(); first == nil || first.session != session {
		p.arrival.Store(&arrival{session, time.Now()})
	}
	switch {
	case r.ID == "" || r.Joining:
		return nil
	case said == nil && !restarted && time.Since(p.arrival.Load().at) < patience:
		return fmt.Errorf("the node of %s has not said yet whether it has taken over; this waits for %s at the most", r.name(), patience)
	case said.GetId() == r.ID && p.wentOnAlone(said):
		return fmt.Errorf("%s has taken over too, and has not given way yet; see `tarn status`", r.name())
	}
	for _, id := range said.GetDiscardedLogIds() {
		if !recorded(id) {
			return fmt.Errorf("the denials that %s has decided alone are being repeated, ask again", r.name())
		}
	}
	return nil
}
