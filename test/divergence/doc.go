// Package divergence tests on real ZFS which divergent copies and which snapshots under a retention
// policy tarn keeps and removes. It has tests only.
package divergence
