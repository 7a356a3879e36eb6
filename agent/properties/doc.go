// Package properties decides which ZFS properties to set on a secondary replica (a copy), so that it
// matches the active replica, and which quotas a replica has to remember. Package zfs has the table of the
// properties that are replicated.
//
// All functions but Quotas.CheckHistory are pure. Values from another host are untrusted: one that the table does not allow
// is never set. It may import zfs.
package properties
