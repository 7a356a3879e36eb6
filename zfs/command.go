package zfs

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os/exec"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"
)

const (
	stderrLimit = 32 << 10  // of which the last bytes are kept
	stdoutLimit = 256 << 20 // a listing of millions of snapshots; more is a defect
	killGrace   = 5 * time.Second
)

// Call describes one finished run of zfs or zpool, for Config.Exited.
type Call struct {
	Op       string // "list", "receive", ...; "zpool list" for zpool(8)
	Began    time.Time
	Duration time.Duration
	Err      error // nil, or an *Error
}

// invocation is one run of a tool. Its arguments are put together from validated
// names only.
type invocation struct {
	op     string
	object string
	args   []string
	pool   bool // zpool(8) instead of zfs(8)
}

// runner runs zfs and zpool by absolute path, without a shell, in the C locale, each in a separate
// process group, with limited output and a timeout. It is safe for concurrent use.
type runner struct {
	zfs, zpool string
	deadline   time.Duration
	exited     func(Call)
	stuck      stuckTable
	launcher   Launcher // nil: start the tools as children of this process
	queue      *queue   // limits concurrent commands other than streams; nil: no limit
}

// environment returns the complete environment of the tools. PATH is for the programs that they run
// themselves (mount, umount).
func environment() []string {
	return []string{"LC_ALL=C", "LANG=C", "PATH=/usr/sbin:/usr/bin:/sbin:/bin", "HOME=/", "TZ=UTC"}
}

// command builds the process of inv, not yet started.
func (r *runner) command(inv invocation) (*exec.Cmd, error) {
	if err := inv.checkSafe(); err != nil {
		return nil, err
	}
	path := r.zfs
	if inv.pool {
		path = r.zpool
	}
	cmd := exec.Command(path, inv.args...)
	cmd.Env, cmd.Dir = environment(), "/"
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	cmd.WaitDelay = killGrace // in case a child outlives the tool and keeps its output open
	return cmd, nil
}

// checkSafe rejects commands that tarn must never run, as a guard against bugs in callers: recursive
// or forced destroys and rollbacks, forced receives, and streams with properties.
func (inv invocation) checkSafe() error {
	if len(inv.args) == 0 {
		return nil
	}
	verb, rest := inv.args[0], inv.args[1:]
	forbidden := ""
	switch verb {
	case "destroy", "rollback":
		forbidden = "rRfd"
	case "receive":
		forbidden = "Fde"
	case "send":
		forbidden = "RpbhI"
	case "export", "import", "add", "remove", "clear":
		return inv.refuse(ErrInvalid, "the engine never runs zpool "+verb)
	}
	for _, arg := range rest {
		flag := strings.HasPrefix(arg, "-") && forbidden != ""
		if flag && (strings.HasPrefix(arg, "--") || strings.ContainsAny(arg, forbidden)) {
			return inv.refuse(ErrInvalid, fmt.Sprintf("zfs %s %s is never run", verb, arg))
		}
		if strings.ContainsRune(arg, 0) {
			return inv.refuse(ErrInvalid, "argument with a NUL byte")
		}
	}
	return nil
}

func (inv invocation) refuse(class error, text string) *Error {
	return &Error{Op: inv.op, Object: inv.object, Class: class, Text: text}
}

// output runs inv to completion and returns its standard output.
func (r *runner) output(ctx context.Context, inv invocation) ([]byte, error) {
	out, _, err := r.outputs(ctx, inv)
	return out, err
}

// outputs runs inv and returns its standard output and standard error, even if it failed.
func (r *runner) outputs(ctx context.Context, inv invocation) (stdout []byte, stderr string, err error) {
	if err := r.stuck.check(inv); err != nil {
		return nil, "", err
	}
	cmd, err := r.command(inv)
	if err != nil {
		return nil, "", err
	}
	give, err := r.queue.take(ctx, inv, r.deadline)
	if err != nil {
		return nil, "", err
	}
	defer give()
	if err := r.stuck.check(inv); err != nil { // again: other commands may have hung while this one was queued
		return nil, "", err
	}
	out, errs := &boundedBuffer{limit: stdoutLimit}, &tail{limit: stderrLimit} // both have a mutex: an abandoned process may still write
	cmd.Stdout, cmd.Stderr = out, errs
	ctx, cancel := context.WithTimeout(ctx, r.deadline)
	defer cancel()
	began := time.Now()
	err = r.runToEnd(ctx, cmd, inv)
	stdout, overrun := out.result()
	switch {
	case overrun:
		err = inv.refuse(ErrUnclassified, fmt.Sprintf("answer above %d bytes", stdoutLimit))
	case err != nil:
		said := errs.String()
		if strings.TrimSpace(said) == "" { // zfs-fuse reports internal errors on standard output
			said = string(stdout[:min(len(stdout), textLimit)])
		}
		err = r.explain(ctx, inv, began, err, said)
	}
	r.note(inv, began, err)
	return stdout, errs.String(), err
}

// runToEnd starts cmd and waits for it or for the end of ctx.
func (r *runner) runToEnd(ctx context.Context, cmd *exec.Cmd, inv invocation) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	after := func() {}
	if r.launcher == nil && !inv.pool && !isAlone(ctx) {
		var err error
		if after, err = Alone(ctx, inv.args); err != nil {
			return err
		}
	}
	p, err := r.begin(inv, cmd)
	if err != nil {
		after()
		return err
	}
	go func() { // runs after even if the process is abandoned
		<-p.done
		after()
	}()
	return r.stuck.await(ctx, p)
}

func (r *runner) note(inv invocation, began time.Time, err error) {
	if r.exited == nil {
		return
	}
	op := inv.op
	if inv.pool {
		op = "zpool " + op
	}
	r.exited(Call{Op: op, Began: began, Duration: time.Since(began), Err: err})
}

// explain turns the end of a process into a classified error.
func (r *runner) explain(ctx context.Context, inv invocation, began time.Time, err error, stderr string) error {
	var exit *exec.ExitError
	var status ExitStatus
	var told *Error
	switch {
	case errors.Is(err, context.DeadlineExceeded) && errors.Is(ctx.Err(), context.DeadlineExceeded):
		return r.hungError(inv, began)
	case errors.Is(err, context.Canceled) || errors.Is(err, context.DeadlineExceeded):
		return &Error{Op: inv.op, Object: inv.object, Class: err, Text: firstLines(stderr)}
	case errors.As(err, &told):
		return told
	case errors.As(err, &status):
		return classify(inv.op, inv.object, stderr, string(status))
	case errors.Is(err, fs.ErrNotExist) || errors.Is(err, fs.ErrPermission) || errors.Is(err, syscall.ENOEXEC):
		return &Error{Op: inv.op, Object: inv.object, Class: ErrToolMissing, Text: err.Error(), Next: nextToolMissing}
	case errors.As(err, &exit):
		return classify(inv.op, inv.object, stderr, exit.String())
	default:
		return &Error{Op: inv.op, Object: inv.object, Class: ErrUnclassified, Text: err.Error()}
	}
}

func (r *runner) hungError(inv invocation, began time.Time) error {
	if time.Since(began) < time.Second && r.deadline > time.Second { // the commands before it have used the caller's time up
		return &Error{Op: inv.op, Object: inv.object, Class: ErrHung, Text: "the time was over before " + inv.line() + " could finish", Next: "repeat it when the host is less busy"}
	}
	return &Error{
		Op: inv.op, Object: inv.object, Class: ErrHung,
		Text: fmt.Sprintf("%s gave no answer in %v and was killed", inv.line(), time.Since(began).Round(time.Second)),
		Next: fmt.Sprintf("look at zpool status %s and the kernel's log: a suspended pool, a dead disk or an overloaded host", poolOf(inv.object)),
	}
}

// line returns the command line for error messages, cut to 200 bytes.
func (inv invocation) line() string {
	tool := "zfs "
	if inv.pool {
		tool = "zpool "
	}
	s := tool + strings.Join(inv.args, " ")
	if len(s) > 200 {
		s = s[:200] + "..."
	}
	return s
}

// poolOf returns the pool of a dataset, snapshot or bookmark name.
func poolOf(name string) string {
	if i := strings.IndexAny(name, "/@#"); i >= 0 {
		return name[:i]
	}
	return name
}

// boundedBuffer keeps output up to a limit and fails the writer beyond it.
type boundedBuffer struct {
	limit int

	mu      sync.Mutex
	buf     bytes.Buffer
	overrun bool
}

func (b *boundedBuffer) Write(p []byte) (int, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.buf.Len()+len(p) > b.limit {
		b.overrun = true
		return 0, errors.New("output above the limit")
	}
	return b.buf.Write(p)
}

func (b *boundedBuffer) result() (out []byte, overrun bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.buf.Bytes(), b.overrun
}

// tail keeps the last bytes that are written to it.
type tail struct {
	limit int

	mu  sync.Mutex
	buf []byte
}

func (t *tail) Write(p []byte) (int, error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.buf = append(t.buf, p...)
	if extra := len(t.buf) - t.limit; extra > 0 {
		t.buf = slices.Delete(t.buf, 0, extra)
	}
	return len(p), nil
}

func (t *tail) String() string {
	t.mu.Lock()
	defer t.mu.Unlock()
	return string(t.buf)
}
