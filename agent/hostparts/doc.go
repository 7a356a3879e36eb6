// Package hostparts opens the parts of a storage host: its storage, its NFS servers, root's record of places, and the
// connections to its agent and its cluster. Its code runs with the privileges of the calling program, which may be root's.
package hostparts
