package gluster

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strconv"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"tarn/agent/netns"
)

// task is a set of processes and goroutines that end together. When one process exits, the task ends.
type task struct {
	// ctx ends only after the processes have been killed, so they never see their sockets close.
	ctx     context.Context
	cancel  context.CancelCauseFunc
	release func() bool
	running sync.WaitGroup
	crash   atomic.Pointer[error] // a crashing process may close its sockets, and so end the task, before it exits

	path string // the beginning of the paths of its sockets and PID files
	log  string
	dir  string // the working directory of its processes
	in   netns.Namespace
	last func() // if set, is called before the processes are killed

	mu        sync.Mutex
	processes []*os.Process
}

// newTask returns a task that ends with ctx. The caller must close it.
func (r *replica) newTask(ctx context.Context, p part, in netns.Namespace, last func()) *task {
	t := &task{path: filepath.Join(r.dir, p.String()), log: filepath.Join(r.logs, p.String()+".log"), dir: "/", in: in, last: last}
	t.ctx, t.cancel = context.WithCancelCause(context.WithoutCancel(ctx))
	t.release = context.AfterFunc(ctx, func() { t.end(context.Cause(ctx)) })
	return t
}

// end kills the processes. None of the programs holds acknowledged data that it would save when asked
// to stop, and a brick or head that shuts down answers requests with errors.
func (t *task) end(cause error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.ctx.Err() != nil {
		return
	}
	if t.last != nil {
		t.last()
	}
	for _, p := range t.processes {
		_ = p.Kill() // it may have exited
	}
	t.cancel(cause)
}

// wait blocks until the task has ended, and returns the reason.
func (t *task) wait() error {
	<-t.ctx.Done()
	t.running.Wait()
	if crash := t.crash.Load(); crash != nil {
		return *crash
	}
	return context.Cause(t.ctx)
}

// close ends the task and waits for its processes and goroutines.
func (t *task) close() {
	t.release()
	t.end(context.Canceled)
	t.running.Wait()
}

// spawn starts a program with additional environment variables.
func (t *task) spawn(env []string, command ...string) error {
	_, err := t.start(env, command...)
	return err
}

// start is spawn, and returns the PID.
func (t *task) start(env []string, command ...string) (int, error) {
	out, err := os.OpenFile(t.log, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	if err != nil {
		return 0, err
	}
	defer out.Close()
	cmd := exec.Command(command[0], command[1:]...)
	cmd.Dir, cmd.Env, cmd.Stdout, cmd.Stderr = t.dir, append(os.Environ(), env...), out, out
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true, Pdeathsig: syscall.SIGKILL}
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.ctx.Err() != nil {
		return 0, context.Cause(t.ctx)
	}
	started := make(chan error, 2)
	t.running.Go(func() {
		started <- t.in.Do(func() error {
			runtime.LockOSThread() // the kernel sends Pdeathsig when the starting thread exits
			defer runtime.UnlockOSThread()
			if err := cmd.Start(); err != nil {
				return err
			}
			started <- nil
			_ = cmd.Wait() // ProcessState has the result
			ended := fmt.Errorf("%s has ended (%s): see %s", command[0], cmd.ProcessState, t.log)
			if t.end(ended); cmd.ProcessState.Sys().(syscall.WaitStatus).Signal() != syscall.SIGKILL {
				t.crash.CompareAndSwap(nil, &ended)
			}
			return nil
		})
	})
	if err := <-started; err != nil {
		return 0, fmt.Errorf("start %s: %w", command[0], err)
	}
	var files unix.Rlimit // a brick that may not raise its hard limit keeps the soft one, usually 1,024
	if unix.Getrlimit(unix.RLIMIT_NOFILE, &files) == nil {
		_ = unix.Prlimit(cmd.Process.Pid, unix.RLIMIT_NOFILE, &unix.Rlimit{Cur: files.Max, Max: files.Max}, nil) // at worst it stays
	}
	t.processes = append(t.processes, cmd.Process)
	return cmd.Process.Pid, os.WriteFile(t.path+"-"+command[0]+".pid", []byte(strconv.Itoa(cmd.Process.Pid)), 0o600)
}

// listen calls serve for each connection to a new Unix socket.
func (t *task) listen(socket string, serve func(net.Conn)) error {
	_ = os.Remove(socket) // Listen fails if it is still there
	listener, err := net.Listen("unix", socket)
	if err == nil {
		t.accept(listener, serve)
	}
	return err
}

// accept calls serve for each connection, and closes the connection when serve returns or the task ends.
func (t *task) accept(listener net.Listener, serve func(net.Conn)) {
	t.running.Go(func() {
		<-t.ctx.Done()
		_ = listener.Close() // it holds no data
	})
	t.running.Go(func() {
		for t.ctx.Err() == nil {
			conn, err := listener.Accept()
			if err != nil {
				pause(t.ctx, 100*time.Millisecond)
				continue
			}
			t.running.Go(func() {
				defer closeWith(t.ctx, conn)()
				serve(conn)
			})
		}
	})
}

// closeWith closes c when ctx ends or the returned function is called.
func closeWith(ctx context.Context, c io.Closer) func() {
	release := context.AfterFunc(ctx, func() { _ = c.Close() })
	return func() {
		release()
		_ = c.Close()
	}
}

// killRecorded kills the processes whose PID files in dir match a pattern, and waits for their end. A
// process counts only if its command line names dir, because its PID may have been reused.
func killRecorded(ctx context.Context, dir, pattern string) error {
	ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()
	files, err := filepath.Glob(filepath.Join(dir, pattern+".pid"))
	for _, file := range files {
		text, _ := os.ReadFile(file) // an unreadable file names no process
		for pid, _ := strconv.Atoi(string(text)); pid > 1; {
			line, _ := os.ReadFile(fmt.Sprintf("/proc/%d/cmdline", pid))
			if !bytes.Contains(line, []byte(dir+"/")) {
				break
			}
			if failed := syscall.Kill(pid, syscall.SIGKILL); !pause(ctx, 10*time.Millisecond) {
				err = errors.Join(err, fmt.Errorf("process %d does not end", pid), failed)
				break
			}
		}
	}
	return err
}

// maxLog is the size at which a log file is emptied. Its last part is kept in a second file.
const maxLog = 4 << 20

// trimLogs limits the size of the logs until ctx ends. All programs append, so they need no signal.
func (r *replica) trimLogs(ctx context.Context) {
	for pause(ctx, 10*time.Second) {
		for p := range parts {
			if err := trimLog(filepath.Join(r.logs, p.String()+".log")); err != nil {
				r.log.Warn("a log cannot be shortened", "err", err)
			}
		}
	}
}

func trimLog(path string) error {
	info, err := os.Stat(path)
	if err != nil || info.Size() < maxLog {
		return nil
	}
	file, err := os.OpenFile(path, os.O_RDWR, 0)
	if err != nil {
		return err
	}
	defer file.Close()
	tail := make([]byte, maxLog/4)
	_, err = file.ReadAt(tail, info.Size()-int64(len(tail)))
	return errors.Join(err, file.Truncate(0), os.WriteFile(path+".1", tail, 0o600))
}
