// Package properties decides which ZFS properties a copy is given, so that it has those of the
// active replica. Package zfs has the table of the properties that travel.
//
// All functions are pure. Values from another host are untrusted: one that the table does not allow
// is never set. It may import zfs.
package properties
