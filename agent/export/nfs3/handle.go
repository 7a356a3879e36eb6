package nfs3

import (
	"crypto/hmac"
	"crypto/sha256"
	"encoding/binary"
	"hash/fnv"

	"golang.org/x/sys/unix"
)

// node identifies a file for as long as it exists. Inode numbers are reused, so the birth time
// distinguishes files with the same number.
type node struct{ ino, born uint64 }

func nodeOf(st *unix.Statx_t) node {
	n := node{ino: st.Ino}
	if st.Mask&unix.STATX_BTIME != 0 {
		n.born = uint64(st.Btime.Sec)*1e9 + uint64(st.Btime.Nsec)
	}
	return n
}

// fillBirthTime supplies a substitute birth time if the file system reports none. It uses a hash of
// the file system's native file handle, which also differs when an inode number is reused.
func fillBirthTime(fd int, st *unix.Statx_t) {
	if st.Mask&unix.STATX_BTIME != 0 {
		return
	}
	own, _, err := unix.NameToHandleAt(fd, "", unix.AT_EMPTY_PATH)
	if err != nil {
		return // the file system has no file handles
	}
	h := fnv.New64a()
	_, _ = h.Write(own.Bytes())
	sum := h.Sum64()
	st.Btime.Sec, st.Btime.Nsec = int64(sum>>32), uint32(sum)
	st.Mask |= unix.STATX_BTIME
}

// FSID identifies a tree to clients.
type FSID [16]byte

// A handle consists of the FSID, the node, and a MAC that only this host can compute, so that clients
// cannot reach files by guessing handles.
const (
	macBytes    = 16
	handleBytes = 16 + 8 + 8 + macBytes
)

type sealer struct{ key []byte }

func (s sealer) mac(body []byte) []byte {
	h := hmac.New(sha256.New, s.key)
	_, _ = h.Write(body)
	return h.Sum(nil)[:macBytes]
}

func (s sealer) handle(fsid FSID, n node) []byte {
	b := make([]byte, 0, handleBytes)
	b = append(b, fsid[:]...)
	b = binary.BigEndian.AppendUint64(b, n.ino)
	b = binary.BigEndian.AppendUint64(b, n.born)
	return append(b, s.mac(b)...)
}

func (s sealer) open(handle []byte) (FSID, node, error) {
	if len(handle) != handleBytes {
		return FSID{}, node{}, statusBadHandle
	}
	body := handle[:handleBytes-macBytes]
	if !hmac.Equal(s.mac(body), handle[len(body):]) {
		// The handle may come from a host that served the share before, so report it as stale.
		return FSID{}, node{}, statusStale
	}
	return FSID(body[:16]), node{binary.BigEndian.Uint64(body[16:]), binary.BigEndian.Uint64(body[24:])}, nil
}
