package notify

import (
	"context"
	"errors"
	"io/fs"
	"log/slog"
	"os"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"tarn/internal/durable"
	raftv1 "tarn/proto/tarn/raft/v1"
	"tarn/raftfsm"
)

// WatchLeader runs a node's own notifier until ctx ends. cfg.Problems returns only NO_LEADER, and led
// reports whether the node knows a leader. The outbox is the file at path, which exists only while there
// are receivers, or root has been told something.
func WatchLeader(ctx context.Context, cfg Config, path string, led func() bool) error {
	f := &outboxFile{path: path, led: led, hold: cfg.Hold, leaderless: time.Now(), log: cfg.Logger, content: &raftv1.NodeOutbox{}}
	data, err := os.ReadFile(path)
	if err == nil {
		err = proto.Unmarshal(data, f.content)
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		cfg.Logger.Warn("this node's copy of the receivers cannot be read, and is made anew", "file", path, "err", err)
		f.content.Reset()
	}
	load := func(v *raftfsm.View) ([]*raftv1.ReceiverRecord, *raftv1.Outbox) {
		receivers, outbox := f.load(v)
		return cfg.orRoot(receivers), outbox
	}
	return (&notifier{Config: cfg, load: load, save: f.save}).run(ctx)
}

// outboxFile is a node's outbox, with a copy of the receivers. A node that starts without a leader needs
// the copy: it applies no log entries then, so its state may lack them.
type outboxFile struct {
	path    string
	led     func() bool
	log     *slog.Logger
	content *raftv1.NodeOutbox
	hold    time.Duration
	// leaderless is when the node last knew no leader.
	leaderless time.Time
}

func (f *outboxFile) load(v *raftfsm.View) ([]*raftv1.ReceiverRecord, *raftv1.Outbox) {
	c := f.content
	same := slices.EqualFunc(c.GetReceivers(), v.Receivers(), func(a, b *raftv1.ReceiverRecord) bool { return proto.Equal(a, b) })
	if !f.led() {
		f.leaderless = time.Now()
	}
	// After a restore the index may stay below the copy's. A node that has had time to catch up with its
	// leader ignores it.
	if !same && (v.Index() >= c.GetIndex() || time.Since(f.leaderless) >= f.hold) {
		if c.Receivers, c.Index = v.Receivers(), v.Index(); len(c.GetReceivers()) == 0 {
			c.Outbox = nil
		}
		f.write()
	}
	if c.Outbox == nil {
		c.Outbox = &raftv1.Outbox{}
	}
	return c.GetReceivers(), c.GetOutbox()
}

func (f *outboxFile) save(_ context.Context, o *raftv1.Outbox) error {
	f.content.Outbox = o
	f.write()
	return nil
}

// write stores the content. An error is only logged: a failing disk must not hold up a message.
func (f *outboxFile) write() {
	data, err := proto.Marshal(f.content)
	switch {
	case len(f.content.GetReceivers()) == 0 && f.content.GetOutbox() == nil:
		f.content.Reset()
		err = os.RemoveAll(f.path)
	case err == nil:
		err = durable.Replace(f.path, data)
	}
	if err != nil {
		f.log.Warn("this node's copy of the receivers cannot be written", "file", f.path, "err", err)
	}
}
