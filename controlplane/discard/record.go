package discard

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"tarn/internal/extraspec"
	raftv1 "tarn/proto/tarn/raft/v1"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/raftfsm"
)

const (
	// maxListed bounds each list of decisions in a message.
	maxListed = 500
	// messageYears is so long that only a person ends the message.
	messageYears = 100
)

// Leader is the surviving log.
type Leader struct {
	View func() *raftfsm.View
	// Decide commits a command. It returns the state machine's refusal as a *raftfsm.Error.
	Decide func(context.Context, *raftv1.Command) error
}

// Record repeats the withdrawals of a discarded log. Then it passes that log's epochs and stores a message about it, unless
// it has decided nothing. It does nothing once that message exists, and may be called again after any error.
func (l Leader) Record(ctx context.Context, log *tarnv1.DiscardedLog) error {
	if _, recorded := l.View().Message(log.GetId()); recorded {
		return nil
	}
	d := &tarnv1.DiscardedRecord{Server: log.GetServer()}
	limits, grants := sortReadOnlyRules(l.View(), log)
	for _, r := range append(repetitions(l.View(), log), limits...) {
		err := l.repeat(ctx, r)
		switch refusal, refused := errors.AsType[*raftfsm.Error](err); {
		case err == nil:
			d.RepeatedDecisions = append(d.RepeatedDecisions, r.text)
		case refused && refusal.Code != raftfsm.Aborted && refusal.Code != raftfsm.Halted:
			d.OtherDecisions = append(d.OtherDecisions, fmt.Sprintf("%s, which could not be repeated (%s)", r.text, refusal.Message))
		default:
			return err
		}
	}
	v := l.View()
	batch := &raftv1.Transitions{Shares: endEpochs(d, v, log)}
	for _, k := range log.GetKeeps() {
		r, exists := v.Replica(k.GetReplicaId())
		if s, _ := v.Share(r.GetShareId()); exists && extraspec.Shorter(k.GetKeep(), extraspec.KeepText(s, r)) {
			d.Keeps = append(d.Keeps, k)
		}
	}
	d.RepeatedDecisions = cut(d.GetRepeatedDecisions())
	d.OtherDecisions = cut(slices.Concat(d.GetOtherDecisions(), log.GetDecisions(), grants))
	if len(d.GetRepeatedDecisions())+len(d.GetOtherDecisions())+len(d.GetKeeps())+len(d.GetUnstatedLosses()) > 0 {
		batch.Messages = []*tarnv1.UserMessage{message(log, d)}
	} else if len(batch.GetShares()) == 0 {
		return nil
	}
	return l.Decide(ctx, &raftv1.Command{Verb: &raftv1.Command_Transitions{Transitions: batch}})
}

func (l Leader) repeat(ctx context.Context, r repetition) error {
	for _, cmd := range r.commands(l.View()) {
		cmd.Audit = &raftv1.AuditNote{Reason: "decided in a log that was discarded after two takeovers"}
		if err := l.Decide(ctx, cmd); err != nil {
			return err
		}
	}
	return nil
}

// StateLosses moves the losses of recorded logs to their shares.
func (l Leader) StateLosses(ctx context.Context) error {
	v := l.View()
	for m := range v.DiscardedLogs() {
		if len(m.GetDiscarded().GetUnstatedLosses()) == 0 {
			continue
		}
		verb := &raftv1.Command_StateDiscardedLosses{StateDiscardedLosses: &raftv1.StateDiscardedLosses{Id: m.GetId()}}
		if err := l.Decide(ctx, &raftv1.Command{Verb: verb}); err != nil {
			return err
		}
	}
	return nil
}

func cut(list []string) []string {
	if len(list) <= maxListed {
		return list
	}
	return append(list[:maxListed], fmt.Sprintf("and %d more", len(list)-maxListed))
}

func message(log *tarnv1.DiscardedLog, d *tarnv1.DiscardedRecord) *tarnv1.UserMessage {
	lines := []string{fmt.Sprintf("Both servers took over, and what %s decided alone was discarded. Its log is in %s there.",
		log.GetServer(), log.GetDirectory())}
	for _, text := range d.GetRepeatedDecisions() {
		lines = append(lines, "Repeated: "+text+".")
	}
	for _, text := range d.GetOtherDecisions() {
		lines = append(lines, "Not repeated: "+text+".")
	}
	if len(d.GetKeeps()) > 0 {
		lines = append(lines, "Its longer retention policies keep their states while this message exists.")
	}
	lines = append(lines, fmt.Sprintf("Repeat what you still want, and then run `tarn message delete %s`.", log.GetId()))
	return &tarnv1.UserMessage{
		Id: log.GetId(), ProjectId: raftfsm.ClusterProject, MessageLevel: "ERROR", ResourceType: "CLUSTER", ResourceId: log.GetId(),
		ActionId: "004", DetailId: "001", // Manila's promotion, and its unknown error
		ExpiresAt:   timestamppb.New(time.Now().AddDate(messageYears, 0, 0)),
		UserMessage: strings.Join(lines, "\n"), Discarded: d,
	}
}
