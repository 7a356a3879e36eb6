// Package procedures takes one tree, which has every setting that a person can give, through each procedure of the manual.
// After each, its fingerprint must be the same, or the procedure must have named the difference.
//
// A new feature is a row in settings.go or in procedures.go. test/deploy runs all rows with NFS-Ganesha, and
// test/servers some with the kernel's ZFS and NFS.
package procedures
