package client

import (
	"cmp"
	"slices"
	"sync"
)

// maxLearned bounds how many addresses the client keeps beside the given ones.
const maxLearned = 16

// nodes holds the known node addresses and which one to try next. Calls that need the leader and calls
// that any node can answer have separate positions, so that the latter do not all end up at the
// leader.
type nodes struct {
	keeping sync.Mutex // held while members are written to their file

	mu      sync.Mutex
	known   []string
	given   int
	leader  string
	anybody string
	told    string   // the last leader passed to learn
	members []string // the node addresses that the cluster last reported
}

func newNodes(addresses []string) *nodes {
	n := &nodes{known: addresses, given: len(addresses)}
	if len(addresses) > 0 {
		n.leader, n.anybody = addresses[0], addresses[0]
	}
	return n
}

// current returns the address to try first, or "" if none is known.
func (n *nodes) current(anyNode bool) string {
	n.mu.Lock()
	defer n.mu.Unlock()
	if anyNode {
		return n.anybody
	}
	return n.leader
}

// all returns every known address.
func (n *nodes) all() []string {
	n.mu.Lock()
	defer n.mu.Unlock()
	return slices.Clone(n.known)
}

// follow records address as that of the leader.
func (n *nodes) follow(address string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.leader = address
	n.add(address)
}

// learn adds addresses, and switches to leader only if it differs from the one last passed. A dead
// leader keeps being announced until its failure is detected, and by then calls may have found the new
// one.
func (n *nodes) learn(addresses []string, leader string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.addAll(addresses)
	if leader != "" && leader != n.told {
		n.add(leader)
		n.told, n.leader = leader, leader
	}
}

// setMembers replaces the learned addresses, and reports whether members differ from the last ones.
func (n *nodes) setMembers(members []string) (changed bool) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if slices.Equal(n.members, members) {
		return false
	}
	n.members, n.known = members, n.known[:n.given]
	n.addAll(members)
	return true
}

func (n *nodes) addAll(addresses []string) {
	for _, address := range addresses {
		n.add(address)
		n.leader, n.anybody = cmp.Or(n.leader, address), cmp.Or(n.anybody, address)
	}
}

func (n *nodes) add(address string) {
	if slices.Contains(n.known, address) {
		return
	}
	if len(n.known) >= n.given+maxLearned {
		n.known = slices.Delete(n.known, n.given, n.given+1)
	}
	n.known = append(n.known, address)
}

// leave advances to the address after one that failed, unless another call has already done so.
func (n *nodes) leave(address string, anyNode bool) {
	n.mu.Lock()
	defer n.mu.Unlock()
	position := &n.leader
	if anyNode {
		position = &n.anybody
	}
	if *position == address && len(n.known) > 0 {
		*position = n.known[(slices.Index(n.known, address)+1)%len(n.known)]
	}
}
