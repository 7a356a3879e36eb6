// Package assignments has a host's assignments. A Set keeps them up to date from the full sets and the changes that the
// control plane sends. Saved keeps on disk those with which an agent begins if no leader answers.
//
// Saved work creates, deletes, reverts and renames nothing. The denial of a client is not reported as applied while a
// restart could undo it: Rules sees to that, also for the files of package rights.
package assignments
