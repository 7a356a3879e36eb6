// Package nfs is a minimal NFS version 3 client (RFC 1813, RFC 5531) that writes and reads small
// files, for tests that must know exactly which writes were confirmed.
//
// It neither caches nor retries. If a write returns nil, the server has confirmed that it is on stable
// storage. After an error it is unknown whether the write happened.
//
// It imports the standard library only.
package nfs
