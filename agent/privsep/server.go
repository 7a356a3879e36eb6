package privsep

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"os"
	"os/exec"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"tarn/agent/binds"
	"tarn/agent/export"
	"tarn/agent/mirror"
	"tarn/agent/units"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/zfs"
)

// Exporter serves shares to clients. It runs in the helper, as root.
type Exporter interface {
	Apply(ctx context.Context, mountpoint string, want *tarnv1.Exports, readOnly bool) ([]*tarnv1.ReportedExport, []*tarnv1.RuleError, error)
	Remove(ctx context.Context, mountpoint string) error
	Suspend(ctx context.Context, mountpoint string) error
	Dismiss(ctx context.Context, fsid string) error
	List(ctx context.Context) ([]export.Export, error)
}

// Config configures a Server.
type Config struct {
	Policy Policy
	// UID is the only user besides root whose calls are accepted.
	UID uint32
	// Exporter handles the export verbs. If it is nil, they are refused.
	Exporter Exporter
	// Addresses manages the addresses of Exporter's endpoints. It may be nil.
	Addresses Addresses
	// Mirror is the engine of writable shares. If it is nil, its verbs are refused.
	Mirror mirror.Engine
	// Targets are the systemd targets of the shares.
	Targets units.Targets
	// Deadman is the dead-man's command line. If it is nil, no dead-man is started.
	Deadman []string
	// DeadmanOnly refuses every verb but the one that starts a dead-man.
	DeadmanOnly bool
	// Command builds the process for zfs or zpool. Default: zfs.Command.
	Command func(tool string, args []string) (*exec.Cmd, error)
	Logger  *slog.Logger
}

// Server is the helper's side of the socket: it checks and executes the agent's calls.
type Server struct {
	config Config
	log    *slog.Logger
	slots  chan struct{}
}

// maxCalls limits the concurrent calls. Each running stream counts as one.
const maxCalls = 512

// NewServer returns a Server. It neither validates config nor starts anything.
func NewServer(config Config) *Server {
	if config.Command == nil {
		config.Command = zfs.Command
	}
	s := &Server{config: config, log: config.Logger, slots: make(chan struct{}, maxCalls)}
	if s.log == nil {
		s.log = slog.New(slog.DiscardHandler)
	}
	return s
}

// Listen opens a Unix socket at path that only uid and root can connect to. It replaces a socket left
// by an earlier process.
func Listen(ctx context.Context, path string, uid uint32) (*net.UnixListener, error) {
	if info, err := os.Lstat(path); err == nil && info.Mode()&os.ModeSocket == 0 {
		return nil, fmt.Errorf("%s is there and no socket", path)
	}
	if err := os.Remove(path); err != nil && !errors.Is(err, os.ErrNotExist) {
		return nil, fmt.Errorf("remove old socket: %w", err)
	}
	listener, err := new(net.ListenConfig).Listen(ctx, "unix", path)
	if err != nil {
		return nil, fmt.Errorf("open socket: %w", err)
	}
	// A connection made before the chmod is harmless: serve checks the caller's UID anyway.
	if err := errors.Join(os.Chmod(path, 0o600), os.Lchown(path, int(uid), -1)); err != nil {
		return nil, errors.Join(fmt.Errorf("give socket to its user: %w", err), listener.Close())
	}
	return listener.(*net.UnixListener), nil
}

// Run serves calls until ctx ends, and closes the listener. Started processes keep running: the
// dead-man must, and a zfs send ends when its files are closed. A zfs receive ends, because its input
// passes through the helper.
func (s *Server) Run(ctx context.Context, listener *net.UnixListener) error {
	defer context.AfterFunc(ctx, func() { _ = listener.Close() })()
	var calls sync.WaitGroup
	defer calls.Wait()
	for {
		conn, err := listener.AcceptUnix()
		if err != nil {
			if ctx.Err() != nil {
				return nil
			}
			return fmt.Errorf("accept: %w", err)
		}
		select {
		case s.slots <- struct{}{}:
		default:
			s.log.Warn("too many calls at once", "limit", maxCalls)
			_ = conn.Close()
			continue
		}
		calls.Go(func() {
			defer func() { <-s.slots }()
			defer conn.Close()
			stop := context.AfterFunc(ctx, func() { _ = conn.Close() })
			defer stop()
			s.serve(ctx, conn)
		})
	}
}

// peer returns the caller's credentials, from SO_PEERCRED.
func peer(conn *net.UnixConn) (*syscall.Ucred, error) {
	raw, err := conn.SyscallConn()
	if err != nil {
		return nil, err
	}
	var cred *syscall.Ucred
	var credErr error
	err = raw.Control(func(fd uintptr) {
		cred, credErr = syscall.GetsockoptUcred(int(fd), syscall.SOL_SOCKET, syscall.SO_PEERCRED)
	})
	return cred, errors.Join(err, credErr)
}

// serve handles one connection: it authenticates the caller, reads and executes the call, and logs it.
func (s *Server) serve(ctx context.Context, conn *net.UnixConn) {
	who, err := peer(conn)
	if err != nil || who.Uid != s.config.UID && who.Uid != 0 {
		s.log.Warn("caller is not served", "peer", who, "err", err)
		return
	}
	if err := conn.SetReadDeadline(time.Now().Add(patience)); err != nil {
		return
	}
	body, files, err := receive(conn)
	if err != nil {
		s.log.Warn("no call", "uid", who.Uid, "pid", who.Pid, "err", err)
		return
	}
	defer closeAll(files)
	asked, err := decodeCall(body)
	began, changes := time.Now(), true
	if err == nil {
		changes, err = s.handle(ctx, conn, asked, files)
	}
	if errors.Is(err, ErrRefused) || errors.Is(err, errMessage) {
		_ = send(conn, answer{Refused: err.Error()}) // fails only if the caller has disconnected
	} else if err != nil {
		_ = send(conn, answer{Failed: err.Error(), Class: classOf(err)})
	}
	s.audit(ctx, who, asked, changes, time.Since(began), err)
}

// audit logs a call: refusals as warnings, changes as information, and read-only calls at debug level.
func (s *Server) audit(ctx context.Context, who *syscall.Ucred, asked call, changes bool, took time.Duration, err error) {
	level := slog.LevelInfo
	switch {
	case errors.Is(err, ErrRefused) || errors.Is(err, errMessage):
		level = slog.LevelWarn
	case !changes:
		level = slog.LevelDebug
	}
	line := strings.Join(asked.Args, " ")
	if len(line) > 1000 {
		line = line[:1000] + "..."
	}
	s.log.Log(ctx, level, "call", "uid", who.Uid, "pid", who.Pid, "verb", asked.Verb, "args", line, "took", took.Round(time.Millisecond), "err", err)
}

// handle executes one call and sends the answer on success. It returns errors for serve to send.
func (s *Server) handle(ctx context.Context, conn *net.UnixConn, asked call, files []*os.File) (changes bool, err error) {
	if s.config.DeadmanOnly && asked.Verb != verbDeadman {
		return true, fmt.Errorf("%w: %.40q: this helper starts dead-men only", ErrRefused, asked.Verb)
	}
	switch asked.Verb {
	case toolZFS, toolZpool:
		return s.tool(ctx, conn, asked, files)
	case verbDeadman:
		return true, s.deadman(ctx, conn, asked, files)
	case verbMirrorCheck, verbMirrorApply, verbMirrorRemove, verbMirrorConnect, verbMirrorHeal, verbMirrorBacklog:
		return s.mirror(ctx, conn, asked)
	}
	a, changes, err := s.service(ctx, asked)
	if err == nil {
		a.Ended = true
		err = send(conn, a)
	}
	return changes, err
}

// tool runs zfs(8) or zpool(8) with the passed files as stdin, stdout and stderr.
func (s *Server) tool(ctx context.Context, conn *net.UnixConn, asked call, files []*os.File) (changes bool, err error) {
	if changes, err = s.allow(ctx, asked); err != nil {
		return changes, err
	}
	if len(files) != 3 {
		return changes, fmt.Errorf("%w: %d files, three are needed", errMessage, len(files))
	}
	cmd, err := s.config.Command(asked.Verb, asked.Args)
	if err != nil {
		return changes, err
	}
	cmd.Stdin, cmd.Stdout, cmd.Stderr = files[0], files[1], files[2]
	if asked.Verb == toolZFS {
		wait, cancel := context.WithTimeout(ctx, patience/2)
		defer cancel()
		after, err := zfs.Alone(wait, asked.Args)
		if err != nil {
			return changes, fmt.Errorf("wait for other mounts: %w", err)
		}
		defer after()
	}
	if asked.Verb == toolZFS && receives(asked.Args) {
		return changes, s.receiveScreened(ctx, conn, cmd, files)
	}
	return changes, follow(ctx, conn, cmd, files)
}

// allow checks a command against the policy and, where needed, against the pools' current contents. It
// also records and prepares adoptions.
func (s *Server) allow(ctx context.Context, asked call) (changes bool, err error) {
	if asked.Verb != toolZFS {
		return s.config.Policy.Check(asked.Verb, asked.Args)
	}
	if err := s.noteAdoption(ctx, asked.Args); err != nil {
		return true, err
	}
	if changes, err = s.config.Policy.Check(asked.Verb, asked.Args); err != nil {
		return changes, err
	}
	if token, ok := resumeToken(asked.Args); ok {
		return changes, s.checkResumeToken(ctx, token)
	}
	switch args := asked.Args; {
	case len(args) > 0 && args[0] == "send" && !slices.Contains(args, "-w"):
		return changes, s.checkPlainSend(ctx, args[len(args)-1])
	case len(args) > 0 && args[0] == "clone":
		return changes, s.checkCloneOrigin(ctx, args)
	}
	return changes, s.beforeRename(ctx, asked.Args)
}

// deadman starts the dead-man in a new session (setsid), so that it outlives both agent and helper.
func (s *Server) deadman(ctx context.Context, conn *net.UnixConn, asked call, files []*os.File) error {
	switch {
	case len(s.config.Deadman) == 0:
		return fmt.Errorf("%w: no dead-man is configured", ErrRefused)
	case len(asked.Args) > 0 || len(files) != 2:
		return fmt.Errorf("%w: a dead-man has two files and no arguments", errMessage)
	}
	cmd := exec.Command(s.config.Deadman[0], s.config.Deadman[1:]...)
	cmd.Stdin, cmd.Stdout, cmd.Stderr = files[0], files[1], os.Stderr
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
	return follow(ctx, conn, cmd, files)
}

// follow runs cmd, and sends the caller its start and its exit status. It kills the process group if
// the caller requests that. The process keeps running if the caller disconnects or the helper stops.
func follow(ctx context.Context, conn *net.UnixConn, cmd *exec.Cmd, files []*os.File) error {
	if err := cmd.Start(); err != nil {
		return fmt.Errorf("start: %w", err)
	}
	closeAll(files) // the child has its own copies; keeping these would withhold EOF from the reader
	ended, gone := make(chan error, 1), make(chan struct{})
	go func() { ended <- cmd.Wait() }()
	if err := errors.Join(send(conn, answer{Started: true}), conn.SetReadDeadline(time.Time{})); err != nil {
		return fmt.Errorf("tell the caller: %w", err)
	}
	go func() {
		defer close(gone)
		for {
			body, more, err := receive(conn)
			closeAll(more)
			if err != nil {
				return
			}
			if c, err := decodeCall(body); err == nil && c.Kill {
				_ = syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) // ESRCH: it has ended
			}
		}
	}()
	var err error
	select {
	case err = <-ended:
	case <-ctx.Done():
		return nil
	}
	var exit *exec.ExitError
	a := answer{Ended: true}
	switch {
	case errors.As(err, &exit):
		a.Status = exit.String()
	case err != nil:
		a.Failed = err.Error()
	}
	_ = send(conn, a) // the caller may be gone
	_ = conn.CloseRead()
	<-gone
	return nil
}

// service executes a verb that the helper implements itself, without starting a process.
func (s *Server) service(ctx context.Context, asked call) (a answer, changes bool, err error) {
	switch asked.Verb {
	case verbPermits:
		_, err = s.config.Policy.Check("zfs", asked.Args)
		return a, false, err
	case verbRemount:
		return a, true, s.remount(asked.Args)
	case verbUnmount:
		if err := one(s.config.Policy.orAdopted(s.config.Policy.Owned))(asked.Args); err != nil {
			return a, true, fmt.Errorf("%w: %w", ErrRefused, err)
		}
		return a, true, zfs.Unmount(asked.Args[0])
	case verbWritable:
		a.Datasets, err = s.writable()
		return a, false, err
	case verbFence:
		return a, true, s.fence(ctx, asked.Args)
	case verbPlaceCheck, verbPlaceClaim, verbPlaceRelease, verbPlaceDo:
		a, err = s.place(ctx, asked)
		return a, changesPlace(asked), err
	case verbBinds:
		a.Binds, err = s.binds(ctx, asked.Args)
		return a, len(asked.Args) > 0 && asked.Args[0] != string(binds.Routine), err
	case verbTargetStart, verbTargetStop:
		return a, true, s.target(ctx, asked)
	case verbUnbound:
		a.Holders, err = s.unbound(ctx, asked.Args)
		return a, false, err
	case verbRoot:
		return a, true, s.root(asked.Args)
	case verbHolders:
		if err := device(asked.Args); err != nil {
			return a, false, err
		}
		a.Holders = zfs.Holders(asked.Args[0])
		return a, false, nil
	case verbPaths:
		a.Paths, err = s.paths(ctx, asked.Args)
		return a, false, err
	case verbClients:
		if err := one(s.config.Policy.exportable)(asked.Args); err != nil {
			return a, false, fmt.Errorf("%w: %w", ErrRefused, err)
		}
		a.Holders, err = export.KernelClients(export.KernelConfig{}, asked.Args[0])
		return a, false, err
	case verbRenew, verbFeatures:
		a, err = s.addresses(ctx, asked)
		return a, false, err
	case verbApply, verbRemove, verbSuspend, verbDismiss, verbExported:
		if s.config.Exporter == nil {
			return a, true, fmt.Errorf("%w: no export server is configured", ErrRefused)
		}
		return s.exports(ctx, asked)
	}
	return a, true, fmt.Errorf("%w: no verb %.40q", ErrRefused, asked.Verb)
}

func (s *Server) remount(args []string) error {
	err := two(oneOf("ro", "rw"), s.config.Policy.orAdopted(s.config.Policy.Owned))(args)
	if err != nil {
		return fmt.Errorf("%w: %w", ErrRefused, err)
	}
	return zfs.Remount(args[1], args[0] == "ro")
}

// device checks that args is a single device number, "major:minor".
func device(args []string) error {
	err := one(func(d string) error {
		major, minor, ok := strings.Cut(d, ":")
		if !ok || amount(Policy{}, major) != nil || amount(Policy{}, minor) != nil {
			return fmt.Errorf("%.40q is no device number", d)
		}
		return nil
	})(args)
	if err != nil {
		return fmt.Errorf("%w: %w", ErrRefused, err)
	}
	return nil
}
