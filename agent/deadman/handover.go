package deadman

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"time"

	"tarn/agent/deadman/wire"
)

// There is one dead-man per agent directory. A restarted agent starts a new one, which fetches the
// deadlines from its predecessor over a socket and confirms them; then the predecessor exits. This
// handover leaves no target unguarded, and keeps an old deadline from cutting a new lease short.

const socketName = "deadman.sock"

// HandoverSocket is where a dead-man meets its successor.
type HandoverSocket interface {
	Dial(context.Context) (net.Conn, error)
	// Listen takes the socket from an earlier listener, whose Close then leaves it alone.
	Listen(context.Context) (net.Listener, error)
}

// socketIn is the Unix socket in a directory.
type socketIn string

// Dial implements HandoverSocket.
func (dir socketIn) Dial(ctx context.Context) (conn net.Conn, err error) {
	err = withSocket(string(dir), func(path string) (err error) {
		conn, err = new(net.Dialer).DialContext(ctx, "unix", path)
		return err
	})
	return conn, err
}

// Listen implements HandoverSocket.
func (dir socketIn) Listen(ctx context.Context) (listener net.Listener, err error) {
	err = withSocket(string(dir), func(path string) (err error) {
		if err := os.Remove(path); err != nil && !errors.Is(err, os.ErrNotExist) {
			return fmt.Errorf("remove old dead-man socket: %w", err)
		}
		listener, err = new(net.ListenConfig).Listen(ctx, "unix", path)
		return err
	})
	if err == nil {
		listener.(*net.UnixListener).SetUnlinkOnClose(false)
	}
	return listener, err
}

// inherit returns the deadlines of the dead-man that listens on socket. Normally there is no such
// process, and the result is empty.
func inherit(ctx context.Context, socket HandoverSocket, patience time.Duration, logger *slog.Logger) []wire.Armed {
	armed, err := requestHandover(ctx, socket, patience)
	switch {
	case err == nil:
		logger.Info("dead-man took over from an earlier one", "armed", len(armed))
	case !errors.Is(err, os.ErrNotExist):
		logger.Debug("no earlier dead-man answers", "err", err)
	}
	return armed
}

func requestHandover(ctx context.Context, socket HandoverSocket, patience time.Duration) ([]wire.Armed, error) {
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	conn, err := socket.Dial(ctx)
	if err != nil {
		return nil, fmt.Errorf("reach earlier dead-man: %w", err)
	}
	defer func() { _ = conn.Close() }()
	if err := conn.SetDeadline(time.Now().Add(patience)); err != nil {
		return nil, fmt.Errorf("reach earlier dead-man: %w", err)
	}
	if err := wire.WriteLine(conn, wire.Order{HandOver: true}); err != nil {
		return nil, err
	}
	a, err := readAnswer(conn)
	if err != nil {
		return nil, err
	}
	// The predecessor exits only after it has read this confirmation.
	return a.Armed, wire.WriteLine(conn, wire.Order{HandOver: true})
}

func readAnswer(conn net.Conn) (a wire.Answer, err error) {
	scanner := wire.Lines(conn)
	if !scanner.Scan() {
		return wire.Answer{}, fmt.Errorf("earlier dead-man hung up: %w", scanner.Err())
	}
	if err := json.Unmarshal(scanner.Bytes(), &a); err != nil {
		return wire.Answer{}, fmt.Errorf("%w: %w", wire.ErrMessage, err)
	}
	return a, nil
}

// listen opens the socket on which a successor requests the handover. stop closes the listener.
func (h *deadmanLoop) listen(ctx context.Context) (stop func(), err error) {
	listener, err := h.config.Socket.Listen(ctx)
	if err != nil {
		return nil, fmt.Errorf("open dead-man socket: %w", err)
	}
	go h.accept(ctx, listener)
	return func() { _ = listener.Close() }, nil
}

func (h *deadmanLoop) accept(ctx context.Context, listener net.Listener) {
	for {
		conn, err := listener.Accept()
		if err != nil {
			return
		}
		h.serve(ctx, conn)
	}
}

// serve performs the handover on one connection. If the successor disconnects before it confirms, this
// dead-man keeps guarding.
func (h *deadmanLoop) serve(ctx context.Context, conn net.Conn) {
	defer func() { _ = conn.Close() }()
	if err := conn.SetDeadline(time.Now().Add(wire.HandoverPatience)); err != nil {
		return
	}
	scanner := wire.Lines(conn)
	next := handover{list: make(chan []wire.Armed, 1), taken: make(chan struct{})}
	if !isHandoverOrder(scanner.Scan(), scanner.Bytes()) {
		return
	}
	select {
	case h.handover <- next:
	case <-ctx.Done():
		return
	}
	if err := wire.WriteLine(conn, wire.Answer{Armed: <-next.list}); err != nil {
		return
	}
	if isHandoverOrder(scanner.Scan(), scanner.Bytes()) {
		close(next.taken)
	}
}

func isHandoverOrder(read bool, line []byte) bool {
	if !read {
		return false
	}
	o, err := wire.DecodeOrder(line)
	return err == nil && o.HandOver
}

// withSocket calls use with a path to the socket in dir that fits into a socket address (108 bytes).
// If dir is too long for that, the path goes through a file descriptor of the directory.
func withSocket(dir string, use func(path string) error) error {
	path := filepath.Join(dir, socketName)
	if len(path) < 100 {
		return use(path)
	}
	d, err := os.Open(dir)
	if err != nil {
		return fmt.Errorf("open dead-man directory: %w", err)
	}
	defer func() { _ = d.Close() }()
	return use(fmt.Sprintf("/proc/self/fd/%d/%s", d.Fd(), socketName))
}
