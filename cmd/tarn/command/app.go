package command

import (
	"io"
	"log/slog"
	"os"
	"strings"
	"sync"
	"time"

	"golang.org/x/sys/unix"
)

// Globals are the flags that every command takes.
type Globals struct {
	Config  string `help:"Client configuration (client.toml)." env:"TARN_CONFIG" placeholder:"FILE"`
	Project string `help:"Project to work in; operators only." env:"TARN_PROJECT" placeholder:"ID"`
	Output  string `short:"o" help:"Output format: ${enum}." enum:"table,json,yaml" default:"table"`
	Quiet   bool   `short:"q" help:"Print ids only."`
	Verbose bool   `short:"v" help:"Log each call's attempts to stderr."`
}

// ConnectTimeout is how long the client retries while no control-plane node accepts connections.
const ConnectTimeout = 3 * time.Second

// LeaderPatience is how long a command waits for the leader before it falls back on any node.
const LeaderPatience = 4 * time.Second

// App holds the state of one invocation that all commands share.
type App struct {
	Globals

	// Version and Revision identify this build, as `tarn version` prints them.
	Version, Revision string

	Env    map[string]string
	Stdin  io.Reader
	Stdout io.Writer
	Stderr io.Writer

	// Pending is the work that continues in the cluster if the command exits now.
	Pending Pending

	// results buffers the JSON or YAML results until the command ends.
	results []result
	// printedMachine is set once JSON or YAML has been printed.
	printedMachine bool

	// mu guards warned, the set of warnings that have been printed.
	mu     sync.Mutex
	warned map[string]bool
}

// NewApp returns an App for the given streams. env has the form of os.Environ.
func NewApp(env []string, stdin io.Reader, stdout, stderr io.Writer) *App {
	a := &App{Env: map[string]string{}, Stdin: stdin, Stdout: stdout, Stderr: stderr, warned: map[string]bool{}}
	for _, pair := range env {
		if k, v, ok := strings.Cut(pair, "="); ok {
			a.Env[k] = v
		}
	}
	return a
}

// Pending describes work that the cluster continues if the command exits first, and the command
// that follows or stops that work.
type Pending struct{ Work, Next string }

// SetPending records the work that the cluster continues if the command is interrupted or times out,
// and a hint on how to follow or stop it. Both are added to the error message. A completed wait clears
// them.
func (a *App) SetPending(work, next string) { a.Pending = Pending{work, next} }

// Logger returns a debug logger to stderr with --verbose, and otherwise one that discards everything.
func (a *App) Logger() *slog.Logger {
	if !a.Verbose {
		return slog.New(slog.DiscardHandler)
	}
	return slog.New(slog.NewTextHandler(a.Stderr, &slog.HandlerOptions{Level: slog.LevelDebug}))
}

// IsTerminal reports whether stream is a terminal.
func IsTerminal(stream any) bool {
	f, ok := stream.(*os.File)
	if !ok {
		return false
	}
	_, err := unix.IoctlGetTermios(int(f.Fd()), unix.TCGETS)
	return err == nil
}
