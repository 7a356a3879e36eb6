package cli

import (
	"io"
	"log/slog"
	"os"
	"strings"
	"sync"
	"time"

	"github.com/alecthomas/kong"
	"golang.org/x/sys/unix"

	"tarn/controlplane/client"
)

// app holds the state of one invocation: its streams, global flags and connection to the
// control plane.
type app struct {
	globals

	// Version and Revision identify this build, as `tarn version` prints them.
	Version, Revision string

	env    map[string]string
	stdin  io.Reader
	stdout io.Writer
	stderr io.Writer
	parser *kong.Kong
	// results buffers the JSON or YAML results until the command ends.
	results []result
	// byToken is set if the caller authenticates with a user token instead of a certificate.
	byToken bool
	// endpoint describes the control plane for third-party clients.
	endpoint endpoint
	// key is the idempotency flag with its value, or "" if the command has none.
	key string
	// left is the work that continues in the cluster if the command exits now.
	left unfinished
	// held finds the unresponsive host that delays the command.
	held blockingHost
	// staleAfter is client.Config.StaleAfter. It is set for commands that only read.
	staleAfter time.Duration

	// mu guards warned, the set of warnings that have been printed.
	mu     sync.Mutex
	warned map[string]bool

	// dial opens the client. Tests replace it to use fake services.
	dial func(a *app) (*client.Client, error)
	api  *client.Client
}

func newApp(env []string, stdin io.Reader, stdout, stderr io.Writer) *app {
	a := &app{env: map[string]string{}, warned: map[string]bool{}, stdin: stdin, stdout: stdout, stderr: stderr, dial: dialConfigured}
	a.Version, a.Revision = buildInfo("")
	for _, pair := range env {
		if k, v, ok := strings.Cut(pair, "="); ok {
			a.env[k] = v
		}
	}
	return a
}

// client returns the API client, and opens it on first use. kong calls it for a Run method with a
// *client.Client parameter, so a.api is set in such a method.
func (a *app) client() (*client.Client, error) {
	if a.api != nil {
		return a.api, nil
	}
	api, err := a.dial(a)
	if err != nil {
		return nil, err
	}
	a.api = api
	return api, nil
}

func (a *app) logger() *slog.Logger {
	if !a.Verbose {
		return slog.New(slog.DiscardHandler)
	}
	return slog.New(slog.NewTextHandler(a.stderr, &slog.HandlerOptions{Level: slog.LevelDebug}))
}

// isTerminal reports whether stream is a terminal.
func isTerminal(stream any) bool {
	f, ok := stream.(*os.File)
	if !ok {
		return false
	}
	_, err := unix.IoctlGetTermios(int(f.Fd()), unix.TCGETS)
	return err == nil
}
