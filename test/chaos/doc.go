// Package chaos injects faults into a cluster of real processes on one machine, and checks that tarn's
// guarantees hold. Run it with make chaos.
//
// Hosts are network namespaces with small separate disks, and all their packets pass through the test
// (package fabric). The schedule of faults is derived deterministically from a seed. Clients
// continuously try to write over NFS to every replica of every share, and record each confirmed write.
// After each schedule the faults end, the cluster must recover by itself, and the recorded history is
// checked against the guarantees.
package chaos
