package gluster

import (
	"encoding/binary"
	"errors"
	"io"
	"syscall"
)

// GlusterFS speaks ONC RPC (RFC 5531). The numbers are those of its protocol-common.h.
const (
	handshakeProgram  = 14398633
	procSetVolume     = 1
	procGetSpec       = 2
	procGetVolumeInfo = 6

	callbackProgram = 52743234
	procFetchSpec   = 1

	fileProgram = 1298437
	procUnlink  = 5
	procRmdir   = 6
	procRename  = 8
	procOpen    = 11
	procWrite   = 13
	// Each of these is followed by its variant for an open file.
	procInodeLock = 29
	procEntryLock = 31
	procXattrop   = 33

	dumpProgram = 123451501
	procPing    = 2
)

const (
	lastFragment = 1 << 31
	maxRecord    = 64 << 10
)

var errRecord = errors.New("an RPC record is too long or has several fragments")

// readRecord reads one short record, without its length.
func readRecord(from io.Reader) ([]byte, error) {
	var mark [4]byte
	if _, err := io.ReadFull(from, mark[:]); err != nil {
		return nil, err
	}
	size := binary.BigEndian.Uint32(mark[:]) ^ lastFragment
	if size > maxRecord {
		return nil, errRecord
	}
	record := make([]byte, size)
	_, err := io.ReadFull(from, record)
	return record, err
}

func writeRecord(to io.Writer, record []byte) error {
	_, err := to.Write(append(words(lastFragment|uint32(len(record))), record...))
	return err
}

func words(all ...uint32) (out []byte) {
	for _, w := range all {
		out = binary.BigEndian.AppendUint32(out, w)
	}
	return out
}

func appendOpaque(out []byte, data string) []byte {
	out = append(binary.BigEndian.AppendUint32(out, uint32(len(data))), data...)
	return append(out, make([]byte, -len(data)&3)...)
}

// emptyCall returns a call without credentials or arguments to version 1 of a program.
func emptyCall(program, procedure uint32) []byte {
	return words(1, 0, 2, program, 1, procedure, 0, 0, 0, 0)
}

// decoder reads XDR. Beyond the end of its data it returns zeros.
type decoder []byte

func (d *decoder) take(n uint64) []byte {
	n = min(n, uint64(len(*d)))
	taken := (*d)[:n]
	*d = (*d)[n:]
	return taken
}

func (d *decoder) word() uint32 {
	var w [4]byte
	copy(w[:], d.take(4))
	return binary.BigEndian.Uint32(w[:])
}

func (d *decoder) opaque() []byte {
	size := uint64(d.word())
	data := d.take(size)
	d.take(-size & 3)
	return data
}

// call is a decoded RPC call. A record that is no call has program 0.
type call struct {
	xid, program, procedure uint32
	credentials, arguments  decoder
}

func decodeCall(d decoder) (c call) {
	if c.xid = d.word(); d.word() != 0 {
		return c
	}
	_, c.program, _, c.procedure = d.word(), d.word(), d.word(), d.word()
	_, c.credentials = d.word(), d.opaque()
	_, _ = d.word(), d.opaque() // verifier
	c.arguments = d
	return c
}

// isHeal reports whether GlusterFS makes the call for a heal, and not for a client.
func (c call) isHeal() bool {
	const selfHeal = -6 // GF_CLIENT_PID_SELF_HEALD
	return int32(c.credentials.word()) == selfHeal
}

// reply is the beginning of a brick's answer. All its procedures return these two values first.
type reply struct {
	xid    uint32
	result int32 // negative if the call has failed or was not executed
	errno  syscall.Errno
	body   []byte // from the result on
}

func decodeReply(d decoder) (r reply, isReply bool) {
	r.xid, isReply, r.result = d.word(), d.word() == 1, -1
	accepted := d.word() == 0
	_, _ = d.word(), d.opaque() // verifier
	if accepted && d.word() == 0 && len(d) >= 4 {
		r.body = d
		r.result, r.errno = int32(d.word()), syscall.Errno(d.word())
	}
	return r, isReply
}
