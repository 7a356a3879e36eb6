// Package encryption tests an encrypted share on real pools, with a cluster of real processes in the
// virtual machine of test/vm.
//
// The test binary doubles as tarn: called with a subcommand of tarn, it runs that command.
package encryption
