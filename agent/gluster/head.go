package gluster

import (
	"cmp"
	"context"
	"errors"
	"net"
	"net/netip"
	"os"

	"google.golang.org/protobuf/proto"

	"tarn/agent/export"
	"tarn/agent/netns"
	tarnv1 "tarn/proto/tarn/v1"
)

// heads returns the heads that run or start.
func (r *replica) heads() (all []*client) {
	for _, c := range r.clients {
		if !c.heals {
			all = append(all, c)
		}
	}
	return all
}

func (r *replica) ownVolume() export.Volume {
	return export.Volume{Host: r.config.ExportHost, Listen: netip.AddrPortFrom(r.config.Listen, r.port), Path: "/" + r.share}
}

func (r *replica) runOwnHead(ctx context.Context) error {
	var v export.Volume
	r.locked(func() { v = r.ownVolume() })
	c := r.newHead(ctx, partOwn, netns.Host, nil)
	defer r.release(partOwn, c)
	if err := r.startHead(partOwn, c, v); err != nil {
		return err
	}
	r.setFailure(partOwn, nil)
	return c.wait()
}

func (r *replica) newHead(ctx context.Context, p part, in netns.Namespace, last func()) *client {
	return &client{task: r.newTask(ctx, p, in, last), starting: [slots]bool{true, true, true}}
}

// startHead returns when a head serves. From then on the head follows the assignment, or is killed.
func (r *replica) startHead(p part, c *client, v export.Volume) error {
	listener, err := listenForHead(c.in)
	if err != nil {
		return err
	}
	var volfile string
	var rules *tarnv1.Exports
	err = r.open(p, c) // before the assignment is read, so that no newer one counts as in force without this head
	r.update(func() {
		c.quorum, c.applied, rules = r.quorum(), r.quorum(), r.want.GetExports()
		c.rules = rules
		volfile = r.headVolfile(c, headOptions{quorum: c.quorum, readFrom: r.readFrom(c)})
	})
	source := newResponder(r.share, volfile)
	if c.accept(listener, source.serve); err != nil {
		return err
	}
	c.running.Go(func() { c.end(r.followPair(c)) })
	v.Dir, v.Log, v.Namespace, v.AnyPort = c.path, c.log, c.in, r.config.AnyPort
	v.ID, v.Name, v.Source = r.share, source.name, listener.Addr().(*net.TCPAddr).AddrPort().Addr().Unmap()
	if err := v.Start(c.ctx, rules, c.spawn); err != nil {
		return cmp.Or(context.Cause(c.ctx), err)
	}
	if err := v.Enforce(c.ctx, rules); err != nil {
		return cmp.Or(context.Cause(c.ctx), err)
	}
	r.update(func() { c.serving = true })
	c.running.Go(func() { c.end(v.Watch(c.ctx)) })
	c.running.Go(func() { c.end(r.followRules(c, v)) })
	c.running.Go(func() { c.end(r.followMirror(c, source)) })
	return nil
}

// followRules passes each change of the access rules on to a head.
func (r *replica) followRules(c *client, v export.Volume) error {
	var rules *tarnv1.Exports
	for r.await(c.ctx, func() bool { rules = r.want.GetExports(); return rules != c.rules }) {
		if !proto.Equal(rules, c.rules) {
			if err := v.Enforce(c.ctx, rules); err != nil {
				return err
			}
		}
		r.update(func() { c.rules = rules })
	}
	return nil
}

// followMirror passes each change of its options on to a head. A higher quorum waits until the head has the
// connections for it.
func (r *replica) followMirror(c *client, source *responder) error {
	var options headOptions
	wanted := func() headOptions { return headOptions{r.quorum(), r.readFrom(c), r.hasAll(c)} }
	for r.await(c.ctx, func() bool { return wanted() != options }) {
		if !r.awaitFor(c.ctx, patience, func() bool {
			if options = wanted(); r.usable(c.connected) < options.quorum {
				return false
			}
			if c.eager = c.eager || options.eager; options.quorum != c.applied {
				c.quorum, c.applied = max(c.quorum, options.quorum), 0
			}
			return true
		}) {
			return errQuorum
		}
		if err := source.replace(c.ctx, r.headVolfile(c, options)); err != nil {
			return err
		}
		r.update(func() { c.quorum, c.applied, c.eager = options.quorum, options.quorum, options.eager })
	}
	return nil
}

// readFrom returns the slot from which a head prefers to read. That is the local one, unless another host
// may be writing past it: a head learns of such a write only after it was acknowledged. Then it is the
// brick of the host with the better connection, which that write cannot have missed as well.
func (r *replica) readFrom(c *client) int {
	const steady, returned, lost = 0, 1, 2
	contact := func(slot int) int {
		switch {
		case !r.reached(slot) || !r.expected(c)(slot) || r.late[slot]:
			return lost
		case !r.settled[slot]:
			return returned
		}
		return steady
	}
	own := max(r.slot, 0)
	better, worse := (own+1)%slots, (own+2)%slots
	if contact(better) > contact(worse) {
		better, worse = worse, better
	}
	if r.state(better) != complete || r.state(worse) != complete || contact(better) == lost || contact(worse) == steady && r.settled[own] {
		return own
	}
	return better
}

func (r *replica) runHealer(ctx context.Context) error {
	c := &client{task: r.newTask(ctx, partHealer, netns.Host, nil), heals: true}
	defer r.release(partHealer, c)
	if err := errors.Join(r.open(partHealer, c), os.WriteFile(c.path+".vol", []byte(r.healerVolfile(c)), 0o600)); err != nil {
		return err
	}
	if err := c.spawn(nil, "glusterfs", "-N", "-f", c.path+".vol", "--volfile-id", "healer", "-l", c.log, "-L", "WARNING"); err != nil {
		return err
	}
	if r.await(c.ctx, func() bool { return r.usable(c.connected) > 0 }) {
		r.setFailure(partHealer, nil)
	}
	return c.wait()
}
