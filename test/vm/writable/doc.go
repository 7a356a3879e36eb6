// Package writable tests writable shares on the kernel's ZFS and with the kernel's NFS client, in the
// virtual machine of test/vm. It has tests only.
package writable
