// Package nfs has minimal NFS clients that write and read small files, for tests that must know exactly
// which writes were confirmed. Tree speaks version 3 (RFC 1813, RFC 5531), and Hard version 4.1.
//
// Neither caches, and only Hard retries. If a write returns nil, the server has confirmed that it is on
// stable storage. After an error it is unknown whether the write happened.
//
// It imports nothing of tarn.
package nfs
