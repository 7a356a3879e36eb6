package stonith

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"tarn/internal/loop"
)

// Command holds the programs that power a host off and verify that it is off.
type Command struct {
	// Off is the program and arguments that power the host off. {name}, {id} and {address} in the
	// arguments are replaced with the host's values. It must exit with 0, which alone proves nothing.
	Off []string
	// Status asks for the host's state in the same form. The host is off when it exits
	// with OffExit.
	Status  []string
	OffExit int
	// Timeout bounds both together, 1 s to 10 min. Status is repeated until then.
	Timeout time.Duration
}

// Host holds the values for a command's placeholders.
type Host struct{ ID, Name, Address string }

// Validate checks that the programs have absolute paths, that the placeholders are known, and that
// OffExit and Timeout are in range.
func (c Command) Validate() error {
	var problems []error
	for _, argv := range []struct {
		key  string
		args []string
	}{{"off", c.Off}, {"status", c.Status}} {
		if len(argv.args) == 0 || !filepath.IsAbs(argv.args[0]) {
			problems = append(problems, fmt.Errorf("%s: a program with its absolute path is needed, then its arguments", argv.key))
			continue
		}
		for _, a := range argv.args[1:] {
			if _, err := fill(a, Host{ID: "x", Name: "x", Address: "x"}); err != nil {
				problems = append(problems, fmt.Errorf("%s: %w", argv.key, err))
			}
		}
	}
	if c.OffExit < 0 || c.OffExit > 255 {
		problems = append(problems, fmt.Errorf("off_exit is %d, 0 to 255 are allowed", c.OffExit))
	}
	if c.Timeout < time.Second || c.Timeout > 10*time.Minute {
		problems = append(problems, fmt.Errorf("timeout is %s, 1s to 10m are allowed", c.Timeout))
	}
	return errors.Join(problems...)
}

// pollEvery is the interval between two runs of Status.
const pollEvery = time.Second

// Run powers the host off, and polls Status until it confirms that. It returns a description of the
// proof, for the record. After an error the host may still be on.
func (c Command) Run(ctx context.Context, host Host) (proof string, err error) {
	ctx, cancel := context.WithTimeout(ctx, c.Timeout)
	defer cancel()
	if code, said, err := run(ctx, c.Off, host); err != nil || code != 0 {
		return "", failure(c.Off[0], code, said, err)
	}
	for {
		code, said, err := run(ctx, c.Status, host)
		if err == nil && code == c.OffExit {
			return fmt.Sprintf("stonith(%s): %s switched it off, %s then exited with %d", host.Name, c.Off[0], c.Status[0], code), nil
		}
		if loop.Sleep(ctx, pollEvery) != nil {
			return "", fmt.Errorf("host %s is not seen to be off within %s: %w", host.Name, c.Timeout, failure(c.Status[0], code, said, err))
		}
	}
}

func failure(program string, code int, said string, err error) error {
	if err != nil {
		return fmt.Errorf("%s: %w", program, err)
	}
	return fmt.Errorf("%s exited with %d: %s", program, code, said)
}

// maxSaid is how many bytes are kept from the end of a program's output, where the reason for a
// failure usually is.
const maxSaid = 300

// run runs one command, and returns its exit code and the end of its output. err is set if there is no
// exit code, because the program did not start or was killed.
func run(ctx context.Context, argv []string, host Host) (code int, said string, err error) {
	args := make([]string, len(argv)-1)
	for i, a := range argv[1:] {
		if args[i], err = fill(a, host); err != nil {
			return 0, "", err
		}
	}
	out := &tail{}
	cmd := exec.CommandContext(ctx, argv[0], args...)
	cmd.Env, cmd.Stdout, cmd.Stderr = []string{"LC_ALL=C", "PATH=/usr/sbin:/usr/bin:/sbin:/bin"}, out, out
	// Use a separate process group, so that a timeout also kills the program's children.
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) }
	cmd.WaitDelay = time.Second
	err = cmd.Run()
	if ctx.Err() != nil {
		return 0, out.text(), ctx.Err()
	}
	if exit, ok := errors.AsType[*exec.ExitError](err); ok && exit.Exited() {
		return exit.ExitCode(), out.text(), nil
	}
	return 0, out.text(), err
}

var (
	errPlaceholder = errors.New("placeholders are {name}, {id} and {address}")
	errOption      = errors.New("a host's name would be taken for an option")
)

// fill replaces the placeholders in an argument. It refuses a value that would turn the argument into
// an option, since hosts choose their own names and addresses.
func fill(arg string, host Host) (string, error) {
	filled := strings.NewReplacer("{name}", host.Name, "{id}", host.ID, "{address}", host.Address).Replace(arg)
	if filled != arg && strings.HasPrefix(filled, "-") && !strings.HasPrefix(arg, "-") {
		return "", fmt.Errorf("%q: %w", filled, errOption)
	}
	rest := strings.NewReplacer("{name}", "", "{id}", "", "{address}", "").Replace(arg)
	if strings.ContainsAny(rest, "{}") {
		return "", fmt.Errorf("argument %q: %w", arg, errPlaceholder)
	}
	return filled, nil
}

// tail is an io.Writer that keeps only the last maxSaid bytes.
type tail struct{ end []byte }

// Write implements io.Writer.
func (t *tail) Write(p []byte) (int, error) {
	t.end = append(t.end, p...)
	if extra := len(t.end) - maxSaid; extra > 0 {
		t.end = append(t.end[:0], t.end[extra:]...)
	}
	return len(p), nil
}

func (t *tail) text() string {
	text := string(bytes.TrimSpace(bytes.ToValidUTF8(t.end, []byte("?"))))
	if text == "" {
		return "it said nothing"
	}
	return strings.Join(strings.Fields(text), " ")
}
