package gluster

import (
	"context"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"strings"
	"time"
)

// nfsStatus is an error of NFS version 4 (RFC 7530).
type nfsStatus uint32

const (
	nfsAccess nfsStatus = 13
	nfsDelay  nfsStatus = 10008
)

func (s nfsStatus) Error() string { return fmt.Sprint("NFS status ", uint32(s)) }

// nfsClient speaks enough NFS 4.0 to use a file by its handle alone, which the programs of libnfs cannot.
// It has no cache. Like a hard mount, it repeats a call until the server answers.
type nfsClient struct {
	address string
	uid     uint32
	conn    net.Conn
}

// call sends a COMPOUND, and returns the results after the status of the last operation. The other
// operations must have no results.
func (c *nfsClient) call(ctx context.Context, operations ...[]byte) (decoder, error) {
	request := words(rand.Uint32(), 0, 2, 100003, 4, 1, 1, 20, 0, 0, c.uid, c.uid, 0, 0, 0, 0, 0, uint32(len(operations)))
	for _, operation := range operations {
		request = append(request, operation...)
	}
	for {
		reply, err := c.exchange(ctx, request)
		if err == nil {
			reply.take(24)
			if err = nfsStatus(reply.word()); err == nfsStatus(0) {
				reply.take(8 + 8*uint64(len(operations)))
				return reply, nil
			} else if err != nfsDelay {
				return nil, err
			}
		}
		if c.close(); !pause(ctx, 50*time.Millisecond) {
			return nil, fmt.Errorf("%w: %w", ctx.Err(), err)
		}
	}
}

func (c *nfsClient) exchange(ctx context.Context, request []byte) (_ decoder, err error) {
	if c.conn == nil {
		if c.conn, err = (&net.Dialer{Timeout: time.Second}).DialContext(ctx, "tcp", c.address); err != nil {
			return nil, err
		}
	}
	_ = c.conn.SetDeadline(time.Now().Add(10 * time.Second))
	if err := writeRecord(c.conn, request); err != nil {
		return nil, io.ErrUnexpectedEOF
	}
	return readRecord(c.conn)
}

func (c *nfsClient) close() {
	if c.conn != nil {
		c.conn.Close()
		c.conn = nil
	}
}

func putHandle(handle string) []byte { return appendOpaque(words(22), handle) }

// lookup returns the handle of a path.
func (c *nfsClient) lookup(ctx context.Context, path string) (string, error) {
	operations := [][]byte{words(24)}
	for name := range strings.SplitSeq(strings.Trim(path, "/"), "/") {
		operations = append(operations, appendOpaque(words(15), name))
	}
	reply, err := c.call(ctx, append(operations, words(10))...)
	return string(reply.opaque()), err
}

// mkdir creates a directory with mode 0755, and returns its handle.
func (c *nfsClient) mkdir(ctx context.Context, parent, name string) (string, error) {
	create := append(appendOpaque(words(6, 2), name), words(2, 0, 2, 4, 0o755)...)
	if _, err := c.call(ctx, putHandle(parent), create); err != nil {
		return "", err
	}
	reply, err := c.call(ctx, putHandle(parent), appendOpaque(words(15), name), words(10))
	return string(reply.opaque()), err
}

func (c *nfsClient) rename(ctx context.Context, dir, name, newDir, newName string) error {
	_, err := c.call(ctx, putHandle(dir), words(32), putHandle(newDir), appendOpaque(appendOpaque(words(29), name), newName)) // SAVEFH, RENAME
	return err
}

func (c *nfsClient) remove(ctx context.Context, dir, name string) error {
	_, err := c.call(ctx, putHandle(dir), appendOpaque(words(28), name))
	return err
}

// write writes to stable storage.
func (c *nfsClient) write(ctx context.Context, handle string, offset int, data string) error {
	_, err := c.call(ctx, putHandle(handle), appendOpaque(words(38, 0, 0, 0, 0, 0, uint32(offset), 2), data))
	return err
}

func (c *nfsClient) read(ctx context.Context, handle string) (string, error) {
	reply, err := c.call(ctx, putHandle(handle), words(25, 0, 0, 0, 0, 0, 0, 32<<10))
	reply.word()
	return string(reply.opaque()), err
}
