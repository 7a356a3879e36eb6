// Package filetree creates directories of real files and compares them byte for byte. The demo and the
// end-to-end tests use it to verify replication.
//
// It may import the standard library only.
//
// It promises that a written file is synced before Write returns, and that
// Difference overlooks no entry, kind, link target or byte.
package filetree
