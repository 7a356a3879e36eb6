package export

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"tarn/agent/netns"
	"tarn/internal/durable"
)

// ganeshaRunner supervises the two processes of a private Ganesha: the server, and the D-Bus daemon
// through which it is controlled. A process is identified by its PID file together with the
// configuration file in its command line. So it is found again after the agent was killed, and is not
// confused with another process that reuses the PID.
type ganeshaRunner struct {
	layout  ganeshaLayout
	server  []string
	bus     []string
	config  string
	busConf string
	log     *slog.Logger
	listen  string
	in      netns.Namespace
	// every is the interval between health checks of the server.
	every time.Duration
	// retract removes exports that must no longer be served; see Ganesha.retract.
	retract func(context.Context) error
}

const (
	// ganeshaStart bounds the time from start to the first answer.
	ganeshaStart = time.Minute
	// ganeshaStop is how long to wait for a process to exit after a signal.
	ganeshaStop = 5 * time.Second
	// ganeshaPoll is the interval between checks that the processes are alive.
	ganeshaPoll = 200 * time.Millisecond
	// ganeshaClose is how long the server may take to close the files of a removed export.
	ganeshaClose = 2 * time.Second
	// ganeshaPause is the delay before a restart.
	ganeshaPause = time.Second
)

func newGaneshaRunner(layout ganeshaLayout, config GaneshaConfig, retract func(context.Context) error) *ganeshaRunner {
	server, bus := config.Command, config.BusCommand
	if len(server) == 0 {
		server = []string{"ganesha.nfsd"}
	}
	if len(bus) == 0 {
		bus = []string{"dbus-daemon"}
	}
	return &ganeshaRunner{
		layout: layout, log: config.Logger, retract: retract, listen: config.Listen.String(), every: askEvery, in: config.Namespace,
		server: append(slices.Clone(server), "-F", "-f", layout.config(), "-p", layout.pidFile(), "-L", layout.log()),
		bus:    append(slices.Clone(bus), "--nofork", "--nosyslog", "--config-file="+layout.busConfig()),
		config: ganeshaConfig(layout, config), busConf: ganeshaBus(layout, os.Getuid()),
	}
}

// run starts the processes and restarts them after a failure, until ctx ends.
func (r *ganeshaRunner) run(ctx context.Context) error {
	defer r.stop()
	for {
		err := r.supervise(ctx)
		if ctx.Err() != nil {
			return nil
		}
		r.log.Error("NFS-Ganesha has to be started again", "err", err, "log", r.layout.log())
		r.stop()
		select {
		case <-ctx.Done():
			return nil
		case <-time.After(ganeshaPause):
		}
	}
}

// supervise starts or reuses the processes, and returns when one of them exits, hangs or cannot be
// started.
func (r *ganeshaRunner) supervise(ctx context.Context) error {
	retracted, err := r.resumeOrStart(ctx)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	deaf := make(chan error, 1)
	go func() {
		deaf <- waitUntilHung(ctx, r.every, func(ctx context.Context) error {
			return r.in.Do(func() error { return Ask(ctx, r.listen, 4) })
		})
	}()
	ticker := time.Tick(ganeshaPoll)
	for {
		select {
		case <-ctx.Done():
			return nil
		case err := <-deaf:
			return err
		case <-ticker:
		}
		switch {
		case !ganeshaAlive(r.layout):
			return errors.New("the server has ended")
		case !busAlive(r.layout):
			return errors.New("its message bus has ended")
		case retracted != nil:
			retracted = r.retract(ctx)
		}
	}
}

// resumeOrStart reuses the processes of an earlier run if it can, and starts new ones otherwise.
// retracted is the error of retract on reused processes; the caller retries that.
func (r *ganeshaRunner) resumeOrStart(ctx context.Context) (retracted, err error) {
	if busAlive(r.layout) && ganeshaAlive(r.layout) && r.configCurrent() {
		r.log.Info("NFS-Ganesha of an earlier run goes on")
		if retracted = r.retract(ctx); retracted != nil {
			r.log.Error("NFS-Ganesha may serve what is not mounted; this is tried again", "err", retracted)
		}
		return retracted, nil
	}
	// Restart both processes: Ganesha connects to its bus only at startup, so one is useless without
	// the other. A changed configuration needs a restart too, so that the files always match the
	// running server.
	r.stop()
	if err := r.write(); err != nil {
		return nil, err
	}
	if err := r.retract(ctx); err != nil {
		return nil, err
	}
	return nil, r.start(ctx)
}

// configCurrent reports whether the configuration files on disk have the wanted content.
func (r *ganeshaRunner) configCurrent() bool {
	config, err := os.ReadFile(r.layout.config())
	bus, busErr := os.ReadFile(r.layout.busConfig())
	return err == nil && busErr == nil && string(config) == r.config && string(bus) == r.busConf
}

func (r *ganeshaRunner) write() error {
	for _, dir := range []string{r.layout.dir, r.layout.exports(), r.layout.recovery()} {
		if err := os.MkdirAll(dir, 0o700); err != nil {
			return fmt.Errorf("prepare NFS-Ganesha: %w", err)
		}
	}
	err := durable.Replace(r.layout.config(), []byte(r.config))
	if err == nil {
		err = durable.Replace(r.layout.busConfig(), []byte(r.busConf))
	}
	if err != nil {
		return fmt.Errorf("prepare NFS-Ganesha: %w", err)
	}
	return nil
}

func (r *ganeshaRunner) start(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, ganeshaStart)
	defer cancel()
	if err := os.RemoveAll(r.layout.busSocket()); err != nil {
		return err
	}
	if err := r.spawn(r.bus, nil, r.layout.busPID()); err != nil {
		return err
	}
	if err := r.until(ctx, func(ctx context.Context) error { return r.pingBus(ctx) }); err != nil {
		return err
	}
	if err := r.spawn(r.server, []string{"DBUS_SYSTEM_BUS_ADDRESS=" + r.layout.busAddress()}, r.layout.pid()); err != nil {
		return err
	}
	if err := r.until(ctx, r.answers); err != nil {
		return err
	}
	r.log.Info("NFS-Ganesha was started")
	return nil
}

// gate is a shell script that waits for a line on standard input and then executes its arguments under
// the same PID. Without a line it exits. The shell does not interpret the arguments.
const gate = `read -r go && exec "$@" </dev/null`

// spawn starts a process in a separate Unix session, so that neither the agent's death nor signals
// from its terminal affect it, and reaps it when it exits. The PID file is written before the program
// begins (see gate), so that a process that removes an export always finds the server.
func (r *ganeshaRunner) spawn(command, env []string, pidFile string) error {
	program, err := exec.LookPath(command[0])
	if err != nil {
		return fmt.Errorf("start %s (Debian packages nfs-ganesha, nfs-ganesha-vfs, dbus): %w", command[0], err)
	}
	out, err := os.OpenFile(r.layout.log(), os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	if err != nil {
		return fmt.Errorf("start %s: %w", command[0], err)
	}
	defer out.Close()
	cmd := exec.Command("/bin/sh", append([]string{"-c", gate, "sh", program}, command[1:]...)...)
	cmd.Dir, cmd.Env, cmd.Stdout, cmd.Stderr = r.layout.dir, append(os.Environ(), env...), out, out
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
	begin, err := cmd.StdinPipe()
	if err == nil {
		err = r.in.Do(cmd.Start)
	}
	if err != nil {
		return fmt.Errorf("start %s: %w", command[0], err)
	}
	r.allowFiles(cmd.Process.Pid)
	err = durable.Replace(pidFile, []byte(strconv.Itoa(cmd.Process.Pid)))
	if err == nil {
		_, err = begin.Write([]byte("go\n"))
	}
	if err = errors.Join(err, begin.Close()); err != nil {
		err = errors.Join(err, cmd.Process.Kill()) // without a PID file it could never be found
	}
	go func() { _ = cmd.Wait() }() // supervise detects the exit by polling
	return err
}

// ganeshaFiles is the server's limit on open files. It needs one per export during startup, plus the
// files of its clients. The usual limit of a process is 1,024.
const ganeshaFiles = 1 << 20

// allowFiles raises the open-file limit of a process that still waits at the gate, as far as the
// privileges of this process permit.
func (r *ganeshaRunner) allowFiles(pid int) {
	var have unix.Rlimit
	err := unix.Prlimit(pid, unix.RLIMIT_NOFILE, nil, &have)
	if err == nil && have.Cur < ganeshaFiles {
		err = unix.Prlimit(pid, unix.RLIMIT_NOFILE, &unix.Rlimit{Cur: ganeshaFiles, Max: max(have.Max, ganeshaFiles)}, nil)
	}
	if errors.Is(err, unix.EPERM) {
		err = unix.Prlimit(pid, unix.RLIMIT_NOFILE, &unix.Rlimit{Cur: have.Max, Max: have.Max}, nil)
	}
	if err != nil {
		r.log.Warn("NFS-Ganesha may not open more files than usual, and will not start with that many exports", "limit", have.Cur, "err", err)
	}
}

// await blocks until the server answers on D-Bus, for at most ganeshaStart.
func (r *ganeshaRunner) await(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, ganeshaStart)
	defer cancel()
	return r.until(ctx, r.answers)
}

// until retries ask until it succeeds or ctx ends.
func (r *ganeshaRunner) until(ctx context.Context, ask func(context.Context) error) error {
	ticker := time.Tick(ganeshaPoll / 4)
	for {
		err := ask(ctx)
		if err == nil {
			return nil
		}
		select {
		case <-ctx.Done():
			return fmt.Errorf("NFS-Ganesha does not answer, see %s: %w", r.layout.log(), err)
		case <-ticker:
		}
	}
}

func (r *ganeshaRunner) pingBus(ctx context.Context) error {
	b, err := dialBus(ctx, r.layout.busAddress())
	if err != nil {
		return err
	}
	b.close()
	return nil
}

func (r *ganeshaRunner) answers(ctx context.Context) error {
	b, err := dialBus(ctx, r.layout.busAddress())
	if err != nil {
		return err
	}
	defer b.close()
	_, err = b.ids(ctx)
	return err
}

// stop stops the server and then its bus, gracefully unless they run in a network namespace.
func (r *ganeshaRunner) stop() {
	finish := terminate
	if r.in != netns.Host { // its clients must keep waiting for the next host
		finish = kill
	}
	for _, alive := range []func() int{
		func() int { return ganeshaPID(r.layout) }, func() int { return busPID(r.layout) },
	} {
		if err := finish(alive); err != nil {
			r.log.Error("NFS-Ganesha could not be stopped", "err", err)
		}
	}
}

// terminate sends SIGTERM to the process whose ID pid returns, and kills it if it does not exit in
// time.
func terminate(pid func() int) error {
	if ended, err := signal(pid, syscall.SIGTERM); ended || err != nil {
		return err
	}
	return kill(pid)
}

// kill sends SIGKILL to the process whose ID pid returns, and waits for it to exit.
func kill(pid func() int) error {
	ended, err := signal(pid, syscall.SIGKILL)
	if err == nil && !ended {
		err = fmt.Errorf("process %d does not end", pid())
	}
	return err
}

// signal sends sig to the process whose ID pid returns, and waits up to ganeshaStop for pid to return
// 0. A process that has already exited is not an error.
func signal(pid func() int, sig syscall.Signal) (ended bool, err error) {
	id := pid()
	if id == 0 {
		return true, nil
	}
	if err := syscall.Kill(id, sig); errors.Is(err, syscall.ESRCH) {
		return true, nil
	} else if err != nil {
		return false, fmt.Errorf("end process %d: %w", id, err)
	}
	deadline, ticker := time.After(ganeshaStop), time.Tick(ganeshaPoll/10)
	for {
		select {
		case <-deadline:
			return false, nil
		case <-ticker:
			if pid() == 0 {
				return true, nil
			}
		}
	}
}

// waitClosed waits for the server to close its files below mountpoints that are no longer exported.
// Ganesha keeps them open for clients that have vanished, which blocks the unmount, so after
// ganeshaClose the server is terminated. It is then restarted, and its other clients continue after a
// short pause.
func (r *ganeshaRunner) waitClosed(ctx context.Context, mountpoints []string) error {
	patient, cancel := context.WithTimeout(ctx, ganeshaClose)
	defer cancel()
	ticker := time.Tick(ganeshaPoll / 4)
	for hasOpen(ganeshaPID(r.layout), mountpoints...) {
		select {
		case <-ticker:
		case <-patient.Done():
			if ctx.Err() != nil {
				return ctx.Err()
			}
			r.log.Warn("NFS-Ganesha keeps files open of what it does not export any more, and is started again", "mountpoints", mountpoints)
			return terminate(func() int { return ganeshaPID(r.layout) })
		}
	}
	return nil
}

// hasOpen reports that a process has a file at or below one of the paths open.
func hasOpen(pid int, paths ...string) bool {
	dir := filepath.Join("/proc", strconv.Itoa(pid), "fd")
	names, _ := os.ReadDir(dir) // a process that has exited has no such directory
	return slices.ContainsFunc(names, func(n os.DirEntry) bool {
		target, err := os.Readlink(filepath.Join(dir, n.Name()))
		return err == nil && slices.ContainsFunc(paths, func(path string) bool {
			rest, below := strings.CutPrefix(target, path)
			return below && (rest == "" || rest[0] == '/')
		})
	})
}

func ganeshaAlive(l ganeshaLayout) bool { return ganeshaPID(l) != 0 }

func busAlive(l ganeshaLayout) bool { return busPID(l) != 0 }

func ganeshaPID(l ganeshaLayout) int { return processOf(l.pid(), l.config()) }

func busPID(l ganeshaLayout) int { return processOf(l.busPID(), "--config-file="+l.busConfig()) }

// processOf returns the PID stored in file if that process has argument in its command line, and 0
// otherwise. A zombie has no command line, so it counts as gone.
func processOf(file, argument string) int {
	data, err := os.ReadFile(file)
	if err != nil {
		return 0
	}
	pid, err := strconv.Atoi(strings.TrimSpace(string(data)))
	if err != nil || pid <= 1 {
		return 0
	}
	line, err := os.ReadFile(filepath.Join("/proc", strconv.Itoa(pid), "cmdline"))
	if err != nil || !slices.ContainsFunc(bytes.Split(line, []byte{0}), func(a []byte) bool { return string(a) == argument }) {
		return 0
	}
	return pid
}
