// Package addresses tests service addresses and share networks on clusters whose hosts are network
// namespaces on a bridge. Tests named TestKernel need the virtual machine: make suite-kernel-addresses.
package addresses
