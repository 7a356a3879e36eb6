package metrics

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/http/pprof"
	"time"

	"github.com/prometheus/client_golang/prometheus"
)

// DefaultAdminAddr is the address of the admin listener if none is configured: any free port on
// loopback.
const DefaultAdminAddr = "127.0.0.1:0"

// adminDrain limits how long shutdown waits for running scrapes.
const adminDrain = 2 * time.Second

// Admin is the plain HTTP listener for monitoring: /metrics, /livez, /readyz and, if enabled,
// /debug/pprof. It has no authentication and is read-only; it belongs on loopback or a management
// network.
type Admin struct {
	// Addr is the host:port to listen on. If empty, DefaultAdminAddr is used.
	Addr string
	// Listener, if set, is used instead of Addr and closed by Run.
	Listener net.Listener
	// Gatherer supplies the metrics for /metrics.
	Gatherer prometheus.Gatherer
	// Ready is the check behind /readyz: nil gives status 200, an error 503 with its text. If Ready is
	// unset, the process is always ready.
	Ready func() error
	// Live is the check behind /livez, with the same statuses. An error means that the process needs a
	// restart.
	Live func() error
	// Pprof enables /debug/pprof.
	Pprof bool
	// Admit, if set, wraps the listener to limit the number of connections.
	Admit func(net.Listener) net.Listener
	// Serving, if set, is called with the bound address once the listener is open.
	Serving func(net.Addr)
}

// Handler returns the listener's routes.
func (a Admin) Handler() http.Handler {
	mux := http.NewServeMux()
	mux.Handle("GET /metrics", Handler(a.Gatherer))
	mux.HandleFunc("GET /livez", probe(a.Live))
	mux.HandleFunc("GET /readyz", probe(a.Ready))
	if a.Pprof {
		mux.HandleFunc("GET /debug/pprof/", pprof.Index)
		mux.HandleFunc("GET /debug/pprof/cmdline", pprof.Cmdline)
		mux.HandleFunc("GET /debug/pprof/profile", pprof.Profile)
		mux.HandleFunc("GET /debug/pprof/symbol", pprof.Symbol)
		mux.HandleFunc("GET /debug/pprof/trace", pprof.Trace)
	}
	return mux
}

func probe(check func() error) http.HandlerFunc {
	return func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", "text/plain; charset=utf-8")
		if check != nil {
			if err := check(); err != nil {
				w.WriteHeader(http.StatusServiceUnavailable)
				_, _ = fmt.Fprintln(w, err)
				return
			}
		}
		_, _ = fmt.Fprintln(w, "ok")
	}
}

// Run serves until ctx ends, then returns nil. It fails if it cannot bind.
func (a Admin) Run(ctx context.Context) error {
	listener, err := a.listen(ctx)
	if err != nil {
		return err
	}
	if a.Serving != nil {
		a.Serving(listener.Addr())
	}
	server := &http.Server{
		Handler:           a.Handler(),
		ReadHeaderTimeout: 5 * time.Second,
		ReadTimeout:       10 * time.Second,
		WriteTimeout:      a.writeTimeout(),
		IdleTimeout:       2 * time.Minute,
		MaxHeaderBytes:    16 << 10,
	}
	if a.Admit != nil {
		listener = a.Admit(listener)
	}
	done := make(chan error, 1)
	go func() { done <- server.Serve(listener) }()
	select {
	case err := <-done:
		return fmt.Errorf("serve admin listener: %w", err)
	case <-ctx.Done():
	}
	return stop(server, done)
}

// writeTimeout returns the time limit for producing and sending a response. It is longer with pprof,
// because the caller chooses the duration of a profile.
func (a Admin) writeTimeout() time.Duration {
	if a.Pprof {
		return 10 * time.Minute
	}
	return 2 * scrapeTimeout
}

func stop(server *http.Server, done <-chan error) error {
	ctx, cancel := context.WithTimeout(context.Background(), adminDrain)
	defer cancel()
	if err := server.Shutdown(ctx); err != nil {
		// A stuck scrape must not delay the exit of the process.
		_ = server.Close()
	}
	if err := <-done; !errors.Is(err, http.ErrServerClosed) {
		return fmt.Errorf("serve admin listener: %w", err)
	}
	return nil
}

func (a Admin) listen(ctx context.Context) (net.Listener, error) {
	if a.Listener != nil {
		return a.Listener, nil
	}
	addr := cmp.Or(a.Addr, DefaultAdminAddr)
	listener, err := new(net.ListenConfig).Listen(ctx, "tcp", addr)
	if err != nil {
		return nil, fmt.Errorf("open admin listener: %w", err)
	}
	return listener, nil
}
