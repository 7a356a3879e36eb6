package demo

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"os/exec"
	"strings"
)

// view is how much of a command the short output has. The full output has all of it.
type view int

const (
	hidden    view = iota // nothing
	typed                 // the command line
	withTable             // the command line, and the first rows of its standard output
)

// call is one run of a program.
type call struct {
	cmd   *exec.Cmd
	words []string // the command as a user would type it
	host  string   // the node among whose mounts it runs; "" for those of the demo
}

// line returns the command for a shell. The demo's words contain no quotes.
func (c call) line() string {
	var words []string
	for _, word := range c.words {
		if strings.ContainsAny(word, " &?") {
			word = "'" + word + "'"
		}
		words = append(words, word)
	}
	return strings.Join(words, " ")
}

// tarnCall returns a tarn command against the cluster.
func (s *story) tarnCall(ctx context.Context, args ...string) call {
	cmd := exec.CommandContext(ctx, s.cfg.Binary, args...)
	cmd.Env = append(os.Environ(), "TARN_CONFIG="+s.cluster.ClientConfig(), "TARN_DEV=", "TARN_PROJECT=")
	return call{cmd: cmd, words: append([]string{"tarn"}, args...)}
}

// tarn runs and prints a tarn command.
func (s *story) tarn(ctx context.Context, v view, args ...string) error {
	return s.run(v, s.tarnCall(ctx, args...))
}

// tarnEach runs and prints tarn commands until one fails.
func (s *story) tarnEach(ctx context.Context, v view, commands [][]string) error {
	for _, args := range commands {
		if err := s.tarn(ctx, v, args...); err != nil {
			return err
		}
	}
	return nil
}

// run prints a command, runs it, and prints its output.
func (s *story) run(v view, c call) error {
	if v == hidden {
		s.detail("\n$ %s", c.line())
	} else {
		s.print("$ "+c.line()+"\n", "\n$ "+c.line()+"\n")
	}
	var table, rest bytes.Buffer
	c.cmd.Stdout, c.cmd.Stderr = &rest, &rest
	if v == withTable {
		c.cmd.Stdout = &table
	}
	s.waitFor("running " + c.line())
	var err error
	if c.host == "" {
		err = c.cmd.Run()
	} else {
		err = s.cluster.Command(c.host, c.cmd)
	}
	s.last = strings.TrimRight(table.String()+rest.String(), "\n")
	s.print(excerpt(table.String()), s.last+"\n")
	if err != nil {
		return fmt.Errorf("%s: %w", c.line(), err)
	}
	return nil
}
