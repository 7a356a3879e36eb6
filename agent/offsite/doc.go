// Package offsite is the part of the agent that runs only on an off-site host. Such a host does not trust its
// cluster: it delays every order that would destroy data, and keeps the backups from which the cluster can be
// rebuilt. See docs/internals/design/0011-offsite.md.
package offsite
