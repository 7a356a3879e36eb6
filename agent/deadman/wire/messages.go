package wire

import (
	"bufio"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"path/filepath"
	"strings"
	"time"
)

// Target identifies a dataset that the dead-man may have to fence.
type Target struct {
	// Engine names the dataset's storage engine. "" means the engine of plain directories, and
	// "address" that only the replica's service address is to be fenced.
	Engine string `json:"engine,omitempty"`
	// PoolDir is the pool's directory on this host, absolute; "" for engines that find
	// a pool by its name.
	PoolDir string `json:"pool_dir,omitempty"`
	// Dataset is the full name, pool first.
	Dataset string `json:"dataset"`
	// Replica is the id of a replica in place, whose dataset is not named after it.
	Replica string `json:"replica,omitempty"`
	// Container is set for the share of a group whose root is a container.
	Container Container `json:"container,omitzero"`
}

// Container describes the datasets that are fenced with a group although they are no members yet.
type Container struct {
	Root string `json:"root"`
	// Exclude has the group's patterns, one on each line.
	Exclude string `json:"exclude,omitempty"`
	// Since is when the group came to this host, in seconds since 1970. Older datasets are left alone.
	Since int64 `json:"since"`
}

// Armed is a target and the time, on the BootTime clock, at which the right to write it ends.
type Armed struct {
	Target
	Deadline time.Duration `json:"deadline"`
}

// Order is a message from the agent to the dead-man, sent as one line of JSON. Arm extends deadlines
// and Forget removes targets; if both are set, Arm is applied first.
type Order struct {
	Sequence uint64   `json:"seq"`
	Arm      []Armed  `json:"arm,omitempty"`
	Forget   []Target `json:"forget,omitempty"`
	// Grace is RenewLeaseResponse.grace, or 0 if it is unknown.
	Grace time.Duration `json:"grace,omitempty"`
	// HandOver is sent by a successor, once to request the deadlines and once to confirm them.
	HandOver bool `json:"hand_over,omitempty"`
}

// Answer is a message from the dead-man. It confirms an order, lists deadlines, or reports a fenced
// target or the state of the backstop.
type Answer struct {
	Sequence uint64  `json:"seq,omitempty"`
	Fenced   *Target `json:"fenced,omitempty"`
	Error    string  `json:"error,omitempty"`
	// Armed lists all deadlines in an answer to a successor, and the inherited ones in an answer to
	// the agent.
	Armed []Armed `json:"armed,omitempty"`
	// Backed is set when the state of the backstop has changed.
	Backed *Backed `json:"backed,omitempty"`
}

// Err returns the failure of the fence that the answer reports, or nil.
func (a Answer) Err() error {
	if a.Error == "" {
		return nil
	}
	return errors.New(a.Error)
}

// Backed is the state of the dead-man's backstop. An empty Trouble means that it works.
type Backed struct {
	Trouble string `json:"trouble,omitempty"`
}

// HandoverPatience is the timeout after which a dead-man's predecessor counts as stopped or dead.
const HandoverPatience = time.Second

// MaxLine bounds one message: room for 10,000 targets.
const MaxLine = 4 << 20

// ErrMessage means that a message cannot be read, or is not allowed.
var ErrMessage = errors.New("bad message")

// DecodeOrder parses and validates one order. It rejects relative pool directories and dataset names
// that would escape from the pool, so that the dead-man never acts on other paths.
func DecodeOrder(line []byte) (Order, error) {
	var o Order
	if err := json.Unmarshal(line, &o); err != nil {
		return Order{}, fmt.Errorf("%w: %w", ErrMessage, err)
	}
	for _, a := range o.Arm {
		if err := a.check(); err != nil {
			return Order{}, err
		}
		if a.Deadline <= 0 {
			return Order{}, fmt.Errorf("%w: deadline %d of %s", ErrMessage, a.Deadline, a.Dataset)
		}
	}
	for _, t := range o.Forget {
		if err := t.check(); err != nil {
			return Order{}, err
		}
	}
	return o, nil
}

func (t Target) check() error {
	if strings.ContainsFunc(t.Engine, func(r rune) bool { return r < 'a' || r > 'z' }) {
		return fmt.Errorf("%w: engine %q", ErrMessage, t.Engine)
	}
	if (t.Engine == "" || t.PoolDir != "") && (!filepath.IsAbs(t.PoolDir) || filepath.Clean(t.PoolDir) != t.PoolDir) {
		return fmt.Errorf("%w: pool directory %q is not a clean absolute path", ErrMessage, t.PoolDir)
	}
	if strings.ContainsAny(t.Replica, "/.\x00") {
		return fmt.Errorf("%w: replica %q", ErrMessage, t.Replica)
	}
	for part := range strings.SplitSeq(t.Dataset, "/") {
		if part == "" || part == "." || part == ".." || strings.ContainsAny(part, "\x00\\@#") {
			return fmt.Errorf("%w: dataset name %q", ErrMessage, t.Dataset)
		}
	}
	return nil
}

// Lines reads messages, one on each line.
func Lines(r io.Reader) *bufio.Scanner {
	s := bufio.NewScanner(r)
	s.Buffer(make([]byte, 0, 4096), MaxLine)
	return s
}

// WriteLine sends one message.
func WriteLine(w io.Writer, message any) error {
	data, err := json.Marshal(message)
	if err != nil {
		return fmt.Errorf("encode message: %w", err)
	}
	if _, err := w.Write(append(data, '\n')); err != nil {
		return fmt.Errorf("write message: %w", err)
	}
	return nil
}

// Process is a running dead-man process.
type Process interface {
	// Wait blocks until the process has exited. It is called once.
	Wait() error
	// Kill kills the process without waiting for it to exit.
	Kill()
}
