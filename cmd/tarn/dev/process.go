package dev

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
)

// process identifies the process of a started node. The start time distinguishes it from a later
// process with the same id.
type process struct {
	PID     int    `json:"pid"`
	Started uint64 `json:"started"` // clock ticks after boot
}

// procState returns the start time and the state letter of a process, or an error if it does not
// exist.
func procState(pid int) (started uint64, state byte, err error) {
	data, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
	if err != nil {
		return 0, 0, err
	}
	// The command in parentheses may hold anything; fields are counted after it.
	text := string(data)
	fields := strings.Fields(text[strings.LastIndexByte(text, ')')+1:])
	if len(fields) < 20 {
		return 0, 0, fmt.Errorf("read process %d: %d fields", pid, len(fields))
	}
	started, err = strconv.ParseUint(fields[19], 10, 64)
	return started, fields[0][0], err
}

// state returns "running", "stopped", or "" if the process has exited.
func (p process) state() string {
	if p.PID <= 0 {
		return ""
	}
	started, letter, err := procState(p.PID)
	if err != nil || started != p.Started {
		return ""
	}
	switch letter {
	case 'Z', 'X':
		return ""
	case 'T', 't':
		return "stopped"
	}
	return "running"
}

func (p process) signal(sig syscall.Signal) error {
	if p.state() == "" {
		return os.ErrProcessDone
	}
	err := syscall.Kill(p.PID, sig)
	if errors.Is(err, syscall.ESRCH) { // it has ended since
		return os.ErrProcessDone
	}
	return err
}

func (c *Cluster) runFile(node string) string { return filepath.Join(c.dir, "run", node+".json") }

func (c *Cluster) process(node string) process {
	var p process
	data, err := os.ReadFile(c.runFile(node))
	if errors.Is(err, fs.ErrNotExist) || json.Unmarshal(data, &p) != nil {
		return process{}
	}
	return p
}

// spawn starts a node, detached from the terminal, and records its process in the run file.
func (c *Cluster) spawn(n Node) error {
	log, err := os.OpenFile(c.LogFile(n.Name), os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	if err != nil {
		return fmt.Errorf("open log of %s: %w", n.Name, err)
	}
	defer log.Close()
	program := c.program(n)
	cmd := exec.Command(program[0], program[1:]...)
	cmd.Stdout, cmd.Stderr = log, log
	cmd.Dir = c.dir
	// In a new session the node does not get Ctrl-C, so the supervisor can stop the nodes in order.
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
	if n.Kind == Storage {
		err = inNewNamespace(cmd.Start)
	} else {
		err = c.startOnHost(n, cmd)
	}
	if err != nil {
		return fmt.Errorf("start %s: %w", n.Name, err)
	}
	started, _, err := procState(cmd.Process.Pid)
	if err != nil {
		return errors.Join(fmt.Errorf("look at %s: %w", n.Name, err), cmd.Process.Kill(), cmd.Wait())
	}
	c.reap(cmd)
	return writeJSON(c.runFile(n.Name), process{PID: cmd.Process.Pid, Started: started})
}

// reap waits for a child in the background, so that it does not stay a zombie. The exit status is
// ignored: node states are read from /proc, for children and other processes alike.
func (c *Cluster) reap(cmd *exec.Cmd) {
	c.children.Go(func() { _ = cmd.Wait() })
}
