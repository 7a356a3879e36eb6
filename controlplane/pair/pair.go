package pair

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"tarn/controlplane/consensus"
	"tarn/internal/durable"
	tarnv1 "tarn/proto/tarn/v1"
)

// Cluster is this node's view of Raft's members.
type Cluster interface {
	Servers() ([]consensus.Server, error)
	AddServer(ctx context.Context, id, addr string) error
}

// Config of a Pair. All fields are required.
type Config struct {
	// Dir is the directory of the log, ID this node's.
	Dir, ID string
	// Boot changes when the machine is booted.
	Boot    string
	Cluster Cluster
	// Ask calls GetNode of another node. The error is ErrSilent if nobody has answered.
	Ask    func(ctx context.Context, addr string) (*tarnv1.ControlNode, error)
	Logger *slog.Logger
}

var (
	// ErrSilent says that a node does not answer at all.
	ErrSilent = errors.New("no answer")
	// ErrRestart ends Run: the node has to be stopped and made anew.
	ErrRestart = errors.New("the node starts again with other members")
)

// recordFile in Config.Dir has the record.
const recordFile = "other-server"

// record is what this node keeps of the other one. It is zero where there are not two.
type record struct {
	ID, Addr, Name string
	// Joining: one of the two has no vote yet.
	Joining bool
	// SaidOff is when a person said that it is off, on the boot Boot. Zero: it votes.
	SaidOff time.Time
	Boot    string
	// Due is what has to be done to the log before the node runs again.
	Due step
}

type step string

const (
	goOnAlone step = "go on alone"
	giveWay   step = "give way"
)

func (r record) off() bool { return !r.SaidOff.IsZero() }

// name is what people call the other server.
func (r record) name() string {
	host, _, _ := net.SplitHostPort(r.Addr)
	return cmp.Or(r.Name, host)
}

// Pair is one node's side. Safe for concurrent use.
type Pair struct {
	cfg    Config
	change sync.Mutex // one at a time; readers do not wait for it
	other  atomic.Pointer[record]
	// silent: the other did not answer the last question. rival: it has taken over, too. left: it
	// does not wait for this one any more.
	silent, rival, left atomic.Bool
}

// Open reads what is known of the other node and does what is due to the log, which must not be
// in use. alone makes this node its only member.
func Open(cfg Config, alone func() error) (*Pair, error) {
	p, r := &Pair{cfg: cfg}, record{}
	file := filepath.Join(cfg.Dir, recordFile)
	text, err := os.ReadFile(file)
	if err == nil {
		err = json.Unmarshal(text, &r)
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("read %s: %w", file, err)
	}
	p.other.Store(new(r))
	switch r.Due {
	case goOnAlone:
		if err := alone(); err != nil {
			return nil, err
		}
		r.Due = ""
		return p, p.save(r)
	case giveWay:
		p.other.Store(&record{})
		return p, consensus.Reset(cfg.Dir, cfg.Dir+".before-"+time.Now().UTC().Format("20060102T150405"))
	}
	return p, nil
}

func (p *Pair) save(r record) error {
	if r == *p.other.Load() {
		return nil
	}
	text, err := json.Marshal(r)
	if err == nil {
		err = durable.Replace(filepath.Join(p.cfg.Dir, recordFile), text)
	}
	if err != nil {
		return fmt.Errorf("note the other server: %w", err)
	}
	p.other.Store(&r)
	return nil
}

// Other returns the other node; nil where there are not two.
func (p *Pair) Other() *tarnv1.OtherNode {
	r := p.other.Load()
	if r.ID == "" || r.Joining {
		return nil
	}
	out := &tarnv1.OtherNode{Id: r.ID, Name: r.name(), Address: r.Addr, Silent: p.silent.Load(), SaidBeforeBoot: p.Unsure()}
	if r.off() {
		out.SaidOffAt = timestamppb.New(r.SaidOff)
	}
	return out
}

// Unsure reports that the other server may have taken over while this one was off. No host may
// register or get a lease then.
func (p *Pair) Unsure() bool {
	r := p.other.Load()
	return r.off() && r.Boot != p.cfg.Boot
}

// Awaits reports that the node of this id was said to be off, and has no vote again yet.
func (p *Pair) Awaits(id string) bool {
	r := p.other.Load()
	return r.off() && r.ID == id
}

// Admits refuses other nodes while one is awaited. With their votes this side would go on after a
// boot without asking it.
func (p *Pair) Admits(id string) error {
	if r := p.other.Load(); r.off() && r.ID != id {
		return fmt.Errorf("%w: no other node can join before %s is back. If it will never run again as it is: `tarn setup --invite --lost %[2]s`", consensus.ErrConflict, r.name())
	}
	return nil
}

// Excludes reports a node that must not speak Raft with this one: it may have a log of its own.
func (p *Pair) Excludes(id string) bool {
	if !p.Awaits(id) {
		return false
	}
	servers, _ := p.cfg.Cluster.Servers()
	return !has(servers, id)
}

// Advice says what a person has to decide; "" if nothing.
func (p *Pair) Advice() string {
	r := p.other.Load()
	switch {
	case r.off() && p.rival.Load() && p.left.Load():
		return fmt.Sprintf("%s has given this server up for lost, and both may take writes: run `tarn setup --invite` there, and `tarn setup --rejoin TOKEN` here", r.name())
	case r.off() && p.rival.Load():
		return fmt.Sprintf("both this server and %s have taken over, and both may take writes: reboot the one whose writes since then are to be put aside", r.name())
	case p.Unsure():
		return fmt.Sprintf("%s may have taken over while this server was off, so nothing is served here: start it, or make sure that it is off and run `tarn takeover --%[1]s-is-off`", r.name())
	case r.ID != "" && !r.Joining && !r.off() && p.silent.Load():
		return fmt.Sprintf("%s does not answer. Servers that have run since go on serving their shares; nothing else is served or changed. Start it, or make sure that it is off and run `tarn takeover --%[1]s-is-off`", r.name())
	}
	return ""
}
