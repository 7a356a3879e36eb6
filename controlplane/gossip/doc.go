// Package gossip implements the ring in which control-plane nodes and agents discover each other and
// their capabilities, using hashicorp/memberlist.
//
// It hides memberlist: its locks, its shared pointers, its 512 bytes of
// metadata, its logging and its defaults.
//
// Of tarn it imports the protobuf messages that carry keys and member addresses to and from the
// control plane. Those travel over mTLS, never in the ring itself.
//
// It guarantees encrypted traffic within one cluster, returns copies instead of shared state, and
// delivers events on its own goroutine. Its view can be wrong: a member shown as failed may be alive,
// and the reverse. Gossip is a hint, never a proof, and must never fence, promote or demote.
package gossip
