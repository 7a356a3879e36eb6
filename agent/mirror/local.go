package mirror

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
)

// An engine in the helper has no network and no certificate. It reaches other hosts through a Unix
// socket in the agent's data directory, which only the agent's user and root can enter.

func localSocket(dataDir string) string { return filepath.Join(dataDir, "relay.sock") }

// ServeHelper dials for the engine in the helper until ctx ends.
func (r *Relay) ServeHelper(ctx context.Context, dataDir string) error {
	if err := os.Remove(localSocket(dataDir)); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("remove the relay's old socket: %w", err)
	}
	listener, err := new(net.ListenConfig).Listen(ctx, "unix", localSocket(dataDir))
	if err != nil {
		return fmt.Errorf("open the relay's socket: %w", err)
	}
	server := &http.Server{ReadHeaderTimeout: Timeout, Handler: http.HandlerFunc(func(w http.ResponseWriter, req *http.Request) {
		query := req.URL.Query()
		remote, err := r.Dial(req.Context(), query.Get("from"), query.Get("to"), purposeOf(query))
		if err != nil {
			http.Error(w, err.Error(), http.StatusBadGateway)
			return
		}
		defer remote.Close()
		defer context.AfterFunc(ctx, func() { _ = remote.Close() })()
		splice(w, remote)
	})}
	defer context.AfterFunc(ctx, func() { _ = server.Close() })()
	if err := server.Serve(listener); ctx.Err() == nil {
		return fmt.Errorf("serve the relay's socket: %w", err)
	}
	return nil
}

// DialAgent returns the Dialer of an engine in the helper, for the agent with this data directory.
func DialAgent(dataDir string) Dialer {
	return func(ctx context.Context, from, to string, purpose Purpose) (net.Conn, error) {
		ctx, cancel := context.WithTimeout(ctx, Timeout+Timeout/3) // the agent's own error says more
		defer cancel()
		conn, err := new(net.Dialer).DialContext(ctx, "unix", localSocket(dataDir))
		if err != nil {
			return nil, fmt.Errorf("reach the agent: %w", err)
		}
		if err := upgrade(ctx, conn, url.Values{"from": {from}, "to": {to}, string(purpose): {"true"}}); err != nil {
			_ = conn.Close()
			return nil, err
		}
		return conn, nil
	}
}
