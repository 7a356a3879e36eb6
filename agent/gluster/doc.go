// Package gluster mirrors writable shares with GlusterFS, without its daemon glusterd. It implements
// mirror.Engine and needs root's rights.
//
// Each replica has up to four programs. The brick stores the files. The healer copies missed writes to
// other bricks. A head is an NFS-Ganesha that writes to all bricks: one listens on the replica's own
// port, and one at the share's service address. All of them die with the process that started them.
//
// Healer and heads reach the bricks only through Unix sockets of the engine, one per slot. So their
// configuration never names a host, and the engine decides which bricks they see. It kills a head
// before the head can notice that it lacks a quorum, so that NFS clients wait instead of failing.
package gluster
