// Package fabric is a network of hosts on one machine whose every packet passes
// through the test.
//
// Each host is a network namespace with one TUN device. The fabric reads every packet that a host
// sends and, depending on the link to the receiver, delivers, delays or drops it. Links are directed,
// so partitions can have any shape. No packet filter or traffic shaper of the kernel is needed.
//
// The package imports nothing of tarn. A host can reach only the hosts of its fabric, and all
// namespaces and devices disappear when the process exits.
package fabric
