// Package verify compares a copy with its source, and decides when that is due.
//
// Both hosts read one snapshot, and only its digests travel. Compare merges the two lists. A Gate lets one comparison run on a
// pool, and keeps it out of the way of all other work. Notes are what a dataset remembers between comparisons, and Standing.Need
// says whether it needs one.
//
// It may import zfs and the protocol messages. Package replicate runs the comparisons.
package verify
