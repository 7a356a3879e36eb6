// Package saved keeps on disk the assignments with which an agent begins if no leader answers.
//
// Saved work creates, deletes, reverts and renames nothing. The denial of a client is not reported as applied while a
// restart could undo it: Rules sees to that, also for the files of package rights.
package saved
