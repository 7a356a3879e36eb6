// Package nfs3 serves directories over NFS version 3 and its MOUNT protocol, both
// on one TCP port, without rpcbind and without locks (NLM).
//
// A tree is one exported directory. Every request checks the client's access, and whether this host
// may serve the tree, so a change of rules also applies to existing connections and handles. Nothing
// outside a tree is reachable, because every path goes through os.Root. A handle stays valid across
// restarts and renames as long as its file exists. Then it becomes stale; it never refers to another
// file.
//
// Record marking and credentials come from go-xdr. Its NFS messages are not used, because they allow
// only ASCII names.
package nfs3
