package nfs

import (
	"bufio"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// Operations of NFS 4.1 (RFC 8881).
const (
	opClose           = 4
	opGetHandle       = 10
	opLookup          = 15
	opOpen            = 18
	opPutHandle       = 22
	opPutRoot         = 24
	opRead            = 25
	opWrite           = 38
	opExchangeID      = 42
	opCreateSession   = 43
	opSequence        = 53
	opReclaimComplete = 58
)

// Hard is a hard mount with NFS 4.1. It has no cache. It keeps files open and keeps their handles, and
// repeats a call until a server answers. So its errors are a Status that a program would see, or the end
// of the context. It is not safe for concurrent use.
type Hard struct {
	Address, Path string

	link     *Tree
	session  []byte
	sequence uint32
	root     []byte
	handles  map[string][]byte // by name
	states   map[string][]byte // of the files that are open in this session
}

// recoverable reports whether a client hides a status from programs: DELAY, EXPIRED, GRACE,
// STALE_CLIENTID, STALE_STATEID, BAD_STATEID and BADSESSION.
func recoverable(s Status) bool {
	return slices.Contains([]Status{10008, 10011, 10013, 10022, 10023, 10025, 10052}, s)
}

// Write writes to stable storage. It creates the file if that is missing.
func (h *Hard) Write(ctx context.Context, name string, offset int, data []byte) error {
	return h.retry(ctx, name, true, func(state []byte) error {
		reply, err := h.on(ctx, h.handles[name], op(opWrite).raw(state).u64(uint64(offset)).u32(fileSync).bytes(data))
		if err == nil && (int(reply.u32()) != len(data) || reply.u32() != fileSync) {
			return errShort
		}
		return err
	})
}

// Read returns the first 64 KiB of a file.
func (h *Hard) Read(ctx context.Context, name string) (data []byte, err error) {
	err = h.retry(ctx, name, false, func(state []byte) error {
		reply, err := h.on(ctx, h.handles[name], op(opRead).raw(state).u64(0).u32(64<<10))
		if err == nil {
			reply.u32() // end of file
			data, err = reply.bytes()
		}
		return err
	})
	return data, err
}

// Rename renames a file.
func (h *Hard) Rename(ctx context.Context, from, to string) error {
	const opSaveHandle, opRename = 32, 29
	return h.onRoot(ctx, op(opSaveHandle), op(opRename).text(from).text(to))
}

// Remove deletes a file.
func (h *Hard) Remove(ctx context.Context, name string) error {
	const opRemove = 28
	return h.onRoot(ctx, op(opRemove).text(name))
}

func (h *Hard) onRoot(ctx context.Context, ops ...*writer) error {
	return h.retry(ctx, "", false, func([]byte) error {
		_, err := h.on(ctx, h.root, ops...)
		return err
	})
}

// Forget closes a file, and forgets its handle.
func (h *Hard) Forget(ctx context.Context, name string) {
	if state := h.states[name]; state != nil {
		if _, err := h.on(ctx, h.handles[name], op(opClose).u32(0).raw(state)); err != nil {
			h.Close()
		}
	}
	delete(h.states, name)
	delete(h.handles, name)
}

// Close ends the connection. The next call opens another one, with a new session.
func (h *Hard) Close() {
	if h.link != nil {
		_ = h.link.Close() // it has no unsent data
	}
	h.link, h.session, h.states = nil, nil, nil
}

// retry opens a file, unless its name is empty, and calls use, until the server has answered both.
func (h *Hard) retry(ctx context.Context, name string, create bool, use func(state []byte) error) error {
	for {
		err := h.connect(ctx)
		if err == nil && name != "" && h.states[name] == nil {
			err = h.open(ctx, name, create)
		}
		if err == nil {
			err = use(h.states[name])
		}
		if s, answered := errors.AsType[Status](err); err == nil || answered && !recoverable(s) {
			return err
		}
		h.Close()
		select {
		case <-ctx.Done():
			return fmt.Errorf("%w: %s", ctx.Err(), err.Error())
		case <-time.After(100 * time.Millisecond):
		}
	}
}

// connect opens a session unless there is one. Its connection fails soon after the server's address is
// gone, so that a pause is that of the server and not that of TCP's backoff.
func (h *Hard) connect(ctx context.Context) error {
	if h.states != nil {
		return nil
	}
	h.Close()
	dialer := net.Dialer{
		Timeout: 300 * time.Millisecond, KeepAliveConfig: net.KeepAliveConfig{Enable: true, Idle: time.Second, Interval: time.Second},
		Control: func(_, _ string, c syscall.RawConn) error {
			return c.Control(func(fd uintptr) { _ = unix.SetsockoptInt(int(fd), unix.IPPROTO_TCP, unix.TCP_USER_TIMEOUT, 2000) })
		},
	}
	conn, err := dialer.DialContext(ctx, "tcp", h.Address)
	if err != nil {
		return err
	}
	h.link = &Tree{conn: conn, in: bufio.NewReader(conn), version: 4}
	reply, err := h.compound(ctx, op(opExchangeID).u64(0).text(rand.Text()).u32(0).u32(0).u32(0))
	if err != nil {
		return err
	}
	create := op(opCreateSession).raw(reply.take(12)).u32(0)
	for range 2 { // the limits of both channels
		create.u32(0).u32(maxRead).u32(maxRead).u32(4096).u32(16).u32(1).u32(0)
	}
	if reply, err = h.compound(ctx, create.u32(0).u32(1).u32(0)); err != nil {
		return err
	}
	h.session, h.sequence = reply.take(16), 0
	if _, err = h.compound(ctx, op(opReclaimComplete).u32(0)); err == nil && h.root == nil {
		err = h.findRoot(ctx)
	}
	if err == nil {
		h.states = map[string][]byte{}
	}
	return err
}

func (h *Hard) findRoot(ctx context.Context) error {
	walk := []*writer{op(opPutRoot)}
	for name := range strings.SplitSeq(strings.Trim(h.Path, "/"), "/") {
		walk = append(walk, op(opLookup).text(name))
	}
	reply, err := h.compound(ctx, append(walk, op(opGetHandle))...)
	if err == nil {
		h.root, err = reply.bytes()
		h.handles = map[string][]byte{}
	}
	return err
}

// open opens a file for reading and writing, without a delegation: by its handle if that is known.
func (h *Hard) open(ctx context.Context, name string, create bool) error {
	const both, noDelegation, byName, byHandle, modeBit = 3, 0x400, 0, 4, 1 << (33 - 32)
	at, call := h.handles[name], op(opOpen).u32(0).u32(both|noDelegation).u32(0).u64(0).text("test")
	switch {
	case at != nil:
		call.u32(0).u32(byHandle)
	case create:
		call.u32(1).u32(0).u32(2).u32(0).u32(modeBit).u32(4).u32(0o666).u32(byName).text(name)
	default:
		call.u32(0).u32(byName).text(name)
	}
	if at == nil {
		at = h.root
	}
	reply, err := h.on(ctx, at, call, op(opGetHandle))
	if err != nil {
		return fmt.Errorf("open: %w", err)
	}
	state := reply.take(16)
	reply.take(24)                   // the directory's change, and flags
	reply.take(4 * int(reply.u32())) // the attributes that were set
	if reply.u32() != 0 {
		reply.u32() // the reason why there is no delegation
	}
	reply.take(8)
	handle, err := reply.bytes()
	if err == nil {
		h.handles[name], h.states[name] = handle, state
	}
	return err
}

func op(number uint32) *writer { return new(writer).u32(number) }

func (h *Hard) on(ctx context.Context, handle []byte, ops ...*writer) (*reader, error) {
	return h.compound(ctx, append([]*writer{op(opPutHandle).bytes(handle)}, ops...)...)
}

// compound sends operations, and returns a reader at the first results that there are.
func (h *Hard) compound(ctx context.Context, ops ...*writer) (*reader, error) {
	if h.session != nil {
		h.sequence++
		ops = append([]*writer{op(opSequence).raw(h.session).u32(h.sequence).u32(0).u32(0).u32(0)}, ops...)
	}
	args := new(writer).text("").u32(1).u32(uint32(len(ops)))
	for _, o := range ops {
		args.raw(o.b)
	}
	link := h.link
	defer context.AfterFunc(ctx, func() { _ = link.Close() })()
	reply, err := link.call(ctx, programNFS, 1, args)
	if err != nil {
		return nil, err
	}
	reply.take(8) // the tag, and the number of results
	for range ops {
		number, _ := reply.u32(), reply.u32()
		if number == opSequence {
			reply.take(36)
		} else if number != opPutHandle && number != opPutRoot && number != opLookup {
			break
		}
	}
	return reply, reply.err
}
