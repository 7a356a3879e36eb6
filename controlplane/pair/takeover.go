package pair

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"tarn/controlplane/consensus"
	"tarn/internal/loop"
	tarnv1 "tarn/proto/tarn/v1"
)

const (
	askEvery = time.Second
	askTime  = 2 * time.Second
)

// TakeOver lets this node continue without the other one, whose name must be in off. It does nothing
// if the other node responds or the cluster is not a pair. Refusals wrap consensus.ErrConflict.
func (p *Pair) TakeOver(ctx context.Context, off []string) error {
	p.change.Lock()
	defer p.change.Unlock()
	needed, err := p.needsTakeOver(ctx, off)
	if err != nil || !needed {
		return err
	}
	r := *p.other.Load()
	if !r.off() {
		r.Due = goOnAlone
	}
	r.SaidOff, r.Boot = time.Now(), p.cfg.Boot
	p.cfg.Logger.Warn("this node goes on alone: the other server is said to be off", "other", r.name())
	return p.save(r)
}

// CheckTakeOver returns the refusal that TakeOver would return.
func (p *Pair) CheckTakeOver(ctx context.Context, off []string) error {
	p.change.Lock()
	defer p.change.Unlock()
	_, err := p.needsTakeOver(ctx, off)
	return err
}

// needsTakeOver asks the other node, and reports whether this one has to record that it is off.
func (p *Pair) needsTakeOver(ctx context.Context, off []string) (bool, error) {
	if err := p.poll(ctx); err != nil {
		return false, err
	}
	switch r := *p.other.Load(); {
	case r.ID == "" || !p.silent.Load() || r.off() && !p.Unsure():
		return false, nil
	case !slices.ContainsFunc(off, func(name string) bool { return strings.EqualFold(name, r.name()) }):
		return false, fmt.Errorf("%w: the server that does not answer is %s; if that is off, say --%[2]s-is-off", consensus.ErrConflict, r.name())
	case r.Joining:
		return false, p.checkJoining(r)
	case !r.off():
		return true, p.checkNoThirdVoter(ctx)
	}
	return true, nil
}

// checkJoining handles a takeover during a join. It refuses if the other node is the voter. If this
// node has the only vote, it needs no takeover.
func (p *Pair) checkJoining(r record) error {
	servers, err := p.cfg.Cluster.Servers()
	if votes(servers, r.ID) {
		return fmt.Errorf("%w: this node had no vote yet, and may lack decisions: start %s, or see `tarn runbook lost-quorum`", consensus.ErrConflict, r.name())
	}
	return err
}

// checkNoThirdVoter refuses a takeover if a joining node has become a voter without this node's
// knowledge. That node and the silent one may have committed entries together.
func (p *Pair) checkNoThirdVoter(ctx context.Context) error {
	servers, err := p.cfg.Cluster.Servers()
	for _, s := range servers {
		if s.Voter {
			continue
		}
		asking, cancel := context.WithTimeout(ctx, askTime)
		said, _ := p.cfg.Ask(asking, s.Addr) // a node that does not respond is assumed to have no vote
		cancel()
		if said.GetId() == s.ID && votes(consensus.ServersOf(said.GetMembers()), s.ID) {
			return fmt.Errorf("%w: the node at %s has a vote, and may have decisions that this node lacks: see `tarn runbook lost-quorum`", consensus.ErrConflict, s.Addr)
		}
	}
	return err
}

// Forget stops waiting for a node that was declared off and will never return.
func (p *Pair) Forget(id string) error {
	p.change.Lock()
	defer p.change.Unlock()
	if !p.Awaits(id) {
		return nil
	}
	return p.save(record{})
}

// Run polls the other node every second. It returns nil when ctx ends, or ErrRestart when a change to
// the Raft log is due.
func (p *Pair) Run(ctx context.Context) error {
	for range loop.Ticks(ctx, askEvery) {
		p.change.Lock()
		err := p.poll(ctx)
		p.change.Unlock()
		if err != nil && ctx.Err() == nil {
			p.cfg.Logger.Debug("the other server is asked again", "err", err)
		}
		if p.other.Load().Due != "" {
			return ErrRestart
		}
	}
	return nil
}

// poll queries the other node and acts on its answer. The caller holds p.change.
func (p *Pair) poll(ctx context.Context) error {
	servers, err := p.cfg.Cluster.Servers()
	if err != nil || p.other.Load().Due != "" {
		return err
	}
	r := p.recordFor(servers)
	if err := p.save(r); err != nil || r.ID == "" {
		p.said.Store(nil)
		return err
	}
	asking, cancel := context.WithTimeout(ctx, askTime)
	defer cancel()
	said, err := p.cfg.Ask(asking, r.Addr)
	if ctx.Err() != nil {
		return ctx.Err()
	}
	p.said.Store(said)
	p.replaced.Store(err == nil && said.GetId() != r.ID)
	p.silent.Store(errors.Is(err, ErrSilent) || p.replaced.Load())
	p.rival.Store(said.GetId() == r.ID && p.wentOnAlone(said))
	p.left.Store(said.GetOther().GetId() != p.cfg.ID)
	if said.GetId() != r.ID {
		return nil
	}
	r.Name = said.GetName()
	return p.reunite(ctx, r, said)
}

// recordFor returns the record that matches the current Raft members. A takeover ends when another
// node is a voter again. If there is another voter, non-voters are ignored, since their join may have
// failed.
func (p *Pair) recordFor(servers []consensus.Server) record {
	r := *p.other.Load()
	others := slices.DeleteFunc(slices.Clone(servers), func(s consensus.Server) bool { return s.ID == p.cfg.ID })
	voting := slices.DeleteFunc(slices.Clone(others), func(s consensus.Server) bool { return !s.Voter })
	if len(voting) > 0 {
		others = voting
	}
	switch {
	case r.off() && len(voting) == 0:
		return r
	case len(others) != 1:
		return record{}
	case others[0].ID != r.ID:
		r.Name = ""
	}
	return record{ID: others[0].ID, Addr: others[0].Addr, Name: r.Name, Joining: !others[0].Voter || !votes(servers, p.cfg.ID)}
}

// wentOnAlone reports whether the other node has a cluster in which this one is not a voter.
func (p *Pair) wentOnAlone(said *tarnv1.ControlNode) bool {
	return len(said.GetMembers()) > 0 && !slices.ContainsFunc(said.GetMembers(), func(m *tarnv1.RaftServer) bool { return m.GetId() == p.cfg.ID && m.GetVoter() })
}

// reunite handles a response of the other node after a takeover. If that node has not continued alone,
// it adds it to the cluster again. If it has, and this machine has rebooted, this node schedules
// giving up its log to join the other, unless the other has also rebooted and its takeover is not the
// later one.
func (p *Pair) reunite(ctx context.Context, r record, said *tarnv1.ControlNode) error {
	switch theirs := said.GetOther(); {
	case !r.off():
	case !p.wentOnAlone(said):
		r.Boot = p.cfg.Boot
		if err := p.save(r); err != nil {
			return err
		}
		return p.cfg.Cluster.AddServer(ctx, r.ID, r.Addr)
	case p.Unsure() && (!theirs.GetSaidBeforeBoot() || theirs.GetSaidOffAt().AsTime().After(r.SaidOff)):
		p.cfg.Logger.Warn("the other server has taken over since; this node puts its state aside and joins it", "other", r.name())
		r.Due = giveWay
	}
	return p.save(r)
}

func has(servers []consensus.Server, id string) bool {
	return slices.ContainsFunc(servers, func(s consensus.Server) bool { return s.ID == id })
}

func votes(servers []consensus.Server, id string) bool {
	return slices.ContainsFunc(servers, func(s consensus.Server) bool { return s.ID == id && s.Voter })
}
