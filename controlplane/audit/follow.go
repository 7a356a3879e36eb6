package audit

import (
	"context"
	"log/slog"
	"slices"
	"time"

	tarnv1 "tarn/proto/tarn/v1"
	"tarn/raftfsm"
)

// State provides the current view of the replicated state.
type State interface {
	View() *raftfsm.View
}

// retryWrite is the delay before a failed write is retried.
const retryWrite = 5 * time.Second

// Follow copies the cluster's audit records to the file as they are applied, and retries failed
// writes. It returns nil when ctx ends.
func (l *File) Follow(ctx context.Context, state State, log *slog.Logger) error {
	var complained error
	for {
		v := state.View()
		err := l.catchUp(v, log)
		if err != nil && (complained == nil || complained.Error() != err.Error()) {
			log.Error("audit file is behind; destructive calls are refused while it cannot be written", "err", err)
		}
		complained = err
		var again <-chan time.Time
		if err != nil {
			again = time.After(retryWrite)
		}
		select {
		case <-ctx.Done():
			return nil
		case <-v.Changed():
		case <-again:
		}
	}
}

func (l *File) catchUp(v *raftfsm.View, log *slog.Logger) error {
	if l.forked(v) {
		if err := l.fork(); err != nil {
			return err
		}
		log.Error("the cluster's audit log is not the one in this node's file; the file goes on with what the cluster has", "head", v.AuditHead().GetSeq())
	}
	if v.AuditHead().GetSeq() <= l.Newest() {
		return nil
	}
	// A node that was down for long has missed records that the state has dropped. It still gets the
	// long-term records of that period.
	var missed []*tarnv1.AuditRecord
	for r := range v.KeptAudit(l.Newest()) {
		missed = append(missed, r)
	}
	return l.Copy(slices.AppendSeq(missed, v.AuditRecords(l.Newest())))
}
