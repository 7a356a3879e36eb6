package nfs3

import (
	"context"
	"fmt"
	"io"
	"net"
	"net/netip"
	"path"

	"github.com/buildbarn/go-xdr/pkg/protocols/rpcv2"
	"github.com/buildbarn/go-xdr/pkg/rpcserver"
)

// The standard ports.
const (
	PortMapper = 111
	PortNFS    = 2049
)

const (
	programMapper = 100000
	programLocks  = 100021
	protocolTCP   = 6
)

// Locator provides the services that NFSv3 clients contact before an NFS server on the standard port:
// a port mapper (RFC 1833) over TCP with fixed answers and, if that server lacks it, the MOUNT
// protocol. It also refuses their locks.
type Locator struct {
	// Handle returns the file handle of a directory, or nil if the client may not mount it. Leave the
	// field nil if the NFS server implements MOUNT itself.
	Handle func(dir string, client netip.Addr) []byte
	// Paths returns the paths that a client may mount.
	Paths func(client netip.Addr) []string
}

// Serve is like Server.Serve, for a listener on the port PortMapper.
func (l Locator) Serve(ctx context.Context, ln net.Listener) error {
	s, err := New(Config{Key: make([]byte, 16), AnyPort: true, programs: l.programs}) // the key is never used
	if err != nil {
		return err
	}
	return s.Serve(ctx, ln)
}

func (l Locator) programs(s *session) map[uint32]rpcserver.Service {
	all := map[uint32]rpcserver.Service{
		programMapper: func(ctx context.Context, vers, proc uint32, in io.ReadCloser, out func(int) io.Writer) (rpcv2.AcceptedReplyData, error) {
			table := []procedure{{"NULL", 0, nothing}, {"SET", 0, register(vers)}, {"UNSET", 0, register(vers)}, {"GET", 0, l.find(vers)}}
			return s.program(min(max(vers, 2), 4), table)(ctx, vers, proc, in, out)
		},
	}
	all[programLocks] = s.program(4, []procedure{
		{"NULL", 0, nothing}, {"TEST", 0, answerLock(noLocks)}, {"LOCK", 0, answerLock(noLocks)},
		{"CANCEL", 0, answerLock(lockGranted)}, {"UNLOCK", 0, answerLock(lockGranted)},
	})
	if l.Handle != nil {
		all[programMount] = s.program(3, mountTable(l.mount, listPaths(func(c *call) []string { return l.Paths(c.peer) })))
	}
	return all
}

// Results of the lock manager's protocol (RFC 1813, appendix II).
const lockGranted, noLocks = 0, 2

// answerLock gives every call the same result. Without a lock manager, a program that asks for a lock would wait for ever.
func answerLock(result uint32) func(*call) func() error {
	return func(c *call) func() error {
		cookie := c.in.bytes(1024)
		return func() error {
			c.out.b = c.out.b[:0]
			c.out.bytes(cookie)
			c.out.u32(result)
			return nil
		}
	}
}

// mapping reads the argument of the port mapper's procedures.
func mapping(c *call, version uint32) (program uint32, tcp bool) {
	program, _ = c.in.u32(), c.in.u32()
	if version == 2 {
		protocol, _ := c.in.u32(), c.in.u32()
		return program, protocol == protocolTCP
	}
	network, _, _ := c.in.name(), c.in.name(), c.in.name()
	return program, network == "tcp" || network == "tcp6"
}

// register implements SET and UNSET without storing anything. It reports success to loopback callers,
// because the kernel's server does not start otherwise.
func register(version uint32) func(*call) func() error {
	return func(c *call) func() error {
		mapping(c, version)
		return func() error {
			c.out.b = c.out.b[:0]
			c.out.flag(c.peer.IsLoopback())
			return nil
		}
	}
}

func (l Locator) find(version uint32) func(*call) func() error {
	return func(c *call) func() error {
		port := l.port(mapping(c, version))
		return func() error {
			c.out.b = c.out.b[:0]
			host, _, _ := net.SplitHostPort(c.conn.LocalAddr().String())
			switch {
			case version == 2:
				c.out.u32(port)
			case port == 0:
				c.out.text("")
			default:
				c.out.text(fmt.Sprintf("%s.%d.%d", host, port>>8, port&0xff))
			}
			return nil
		}
	}
}

func (l Locator) port(program uint32, tcp bool) uint32 {
	switch {
	case tcp && program == programLocks, tcp && program == programMount && l.Handle != nil:
		return PortMapper
	case tcp && (program == programMount || program == programNFS):
		return PortNFS
	}
	return 0
}

func (l Locator) mount(c *call) func() error {
	dir := string(c.in.bytes(1024))
	return func() error {
		handle := l.Handle(path.Clean(dir), c.peer)
		if handle == nil {
			return statusAcces
		}
		c.replyMounted(handle)
		return nil
	}
}
