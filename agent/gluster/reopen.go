package gluster

import (
	"encoding/binary"
	"math"
	"syscall"
)

// isReopen reports whether GlusterFS itself opens a file, and not one of its clients.
func isReopen(c call) bool {
	if c.program != fileProgram || c.procedure != procOpen || len(c.credentials) < 8 {
		return false
	}
	pid, uid := c.credentials.word(), c.credentials.word()
	return pid == 0 && uid == 0
}

// reopenForWriting changes a call with which GlusterFS itself opens a file again, for a brick that is new
// or has returned, from reading to reading and writing.
//
// NFS-Ganesha 4.3 creates files with the flags 0 (glusterfs_create_my_fd). A brick takes that for O_RDWR,
// but for O_RDONLY when it opens the file again, and then refuses each write of the file's creator.
func reopenForWriting(c call) {
	const accessMode, readWrite = 3, 2
	c.arguments.take(16) // the file's id
	if flags := c.arguments.take(4); isReopen(c) && len(flags) == 4 && flags[3]&accessMode == 0 {
		flags[3] |= readWrite
	}
}

// reopenAnonymously changes the reply of a brick that does not have the file yet: it gives the anonymous descriptor, which works as
// soon as the file is healed. GlusterFS would try again only after 1,024 calls (CLIENT_REOPEN_MAX_ATTEMPTS), and until then
// reads would fail whenever one of the other bricks is away.
func reopenAnonymously(r reply) {
	const withoutData, anonymous = 28, math.MaxUint64 - 1 // the size of gfx_open_rsp, and GF_ANON_FD_NO
	if r.result < 0 && (r.errno == syscall.ENOENT || r.errno == syscall.ESTALE) && len(r.body) == withoutData {
		clear(r.body[:8])
		binary.BigEndian.PutUint64(r.body[withoutData-8:], anonymous)
	}
}
