package controlplane

import (
	"context"
	"fmt"

	"tarn/controlplane/identity"
	"tarn/raftfsm"
)

// refuseRevoked returns an error if the identity is revoked, so that this node does not connect to it.
func (n *Node) refuseRevoked(id string) error {
	if n.revoked(id) {
		return fmt.Errorf("%w: %s", identity.ErrRevoked, id)
	}
	return nil
}

// followRevocations closes the open connections of newly revoked identities until ctx ends, and then
// returns nil. New connections and requests are refused anyway, but a Raft connection or a long poll
// is authorized only once, when it starts.
func (n *Node) followRevocations(ctx context.Context, l *listener) error {
	var (
		stamp any
		known map[string]struct{}
	)
	for {
		v := n.fsm.View()
		if now := v.UsersStamp(); now != stamp {
			stamp, known = now, n.cutRevoked(v, l, known)
		}
		select {
		case <-ctx.Done():
			return nil
		case <-v.Changed():
		}
	}
}

// cutRevoked closes the connections of the identities that are revoked in v but not in known. It
// returns all identities revoked in v, which can be fewer than known after a restore.
func (n *Node) cutRevoked(v *raftfsm.View, l *listener, known map[string]struct{}) map[string]struct{} {
	now := map[string]struct{}{}
	for u := range v.Users() {
		if u.GetRevokedAt() == nil {
			continue
		}
		id := u.GetId()
		now[id] = struct{}{}
		if _, old := known[id]; old {
			continue
		}
		from, to := l.admission.Drop(id), n.peers.drop(id)+n.stream.Drop(id)
		if from+to > 0 {
			n.log.Warn("an identity was revoked and its connections are cut", "id", id, "from_it", from, "to_it", to)
		}
	}
	return now
}
