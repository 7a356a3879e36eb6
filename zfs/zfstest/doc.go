// Package zfstest has the conformance suite that defines the semantics of package zfs. Every engine
// must pass it, with real files. The package also provides fault injection for other packages' tests:
// Faulty fails chosen calls, and truncates or corrupts streams.
//
// It is imported by tests only. It may import zfs, rapid and the standard library.
package zfstest
