// Package ring is a host's membership in the gossip ring, whose keys and list of members come from the control plane.
//
// A nil Member stands for a host without gossip, and may be used for all but Run. Package gossip has the protocol.
package ring
