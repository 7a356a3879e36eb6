// Package pair implements the manual takeover in a cluster of two control-plane nodes. One node
// continues alone once an operator declares the other server off, and adds that server again when it
// returns (docs/internals/design/0008-two-servers.md).
//
// With two voters every committed entry is on both, so a takeover loses no decision. The declaration
// holds only until this machine reboots, because the other may have taken over meanwhile.
package pair
