// Package pair lets one of two control-plane nodes go on alone when a person says that the other
// server is off, and takes that one in again when it returns (docs/internals/design/0008-two-servers.md).
//
// With two voters every committed entry is on both, so a takeover loses no decision. The person's
// word holds until this machine is booted: the other may have taken over meanwhile.
package pair
