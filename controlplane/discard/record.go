package discard

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"tarn/internal/display"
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

// Record repeats the withdrawals of a discarded log, and then stores a message about it, unless it has decided
// nothing. It does nothing once that message exists, and may be called again after any error.
func (l Leader) Record(ctx context.Context, log *tarnv1.DiscardedLog) error {
	if _, recorded := l.View().Message(log.GetId()); recorded {
		return nil
	}
	d := &tarnv1.DiscardedRecord{Server: log.GetServer()}
	for _, r := range repetitions(l.View(), log) {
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
	addLosses(d, v, log)
	for _, k := range log.GetKeeps() {
		r, exists := v.Replica(k.GetReplicaId())
		if s, _ := v.Share(r.GetShareId()); exists && extraspec.Shorter(k.GetKeep(), extraspec.KeepText(s, r)) {
			d.Keeps = append(d.Keeps, k)
		}
	}
	d.RepeatedDecisions, d.OtherDecisions = cut(d.GetRepeatedDecisions()), cut(append(d.OtherDecisions, log.GetDecisions()...))
	if len(d.GetRepeatedDecisions())+len(d.GetOtherDecisions())+len(d.GetKeeps())+len(d.GetUnstatedLosses()) == 0 {
		return nil
	}
	return l.Decide(ctx, &raftv1.Command{Verb: &raftv1.Command_Transitions{Transitions: &raftv1.Transitions{
		Messages: []*tarnv1.UserMessage{message(log, d)},
	}}})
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

// StateLosses moves the losses of recorded logs to their shares, if all nodes can apply that.
func (l Leader) StateLosses(ctx context.Context) error {
	v := l.View()
	for m := range v.DiscardedLogs() {
		if len(m.GetDiscarded().GetUnstatedLosses()) == 0 || v.CommandVersion() < raftfsm.Version14 {
			continue
		}
		verb := &raftv1.Command_StateDiscardedLosses{StateDiscardedLosses: &raftv1.StateDiscardedLosses{Id: m.GetId()}}
		if err := l.Decide(ctx, &raftv1.Command{Verb: verb}); err != nil {
			return err
		}
	}
	return nil
}

func addLosses(d *tarnv1.DiscardedRecord, v *raftfsm.View, log *tarnv1.DiscardedLog) {
	d.UnstatedLosses = map[string]*tarnv1.Loss{}
	for _, theirs := range log.GetShares() {
		s, _ := v.Share(theirs.GetId())
		loss := lossOf(s, theirs.GetLineage())
		if loss == nil {
			continue
		}
		loss.Reason = "the takeover by " + log.GetServer() + " was discarded"
		where := "`tarn replica divergent list` has"
		if _, exists := v.Replica(loss.GetReplicaId()); !exists {
			where = inOrphans
		}
		if d.UnstatedLosses[s.GetId()] = loss; !raftfsm.IsMember(s) {
			d.OtherDecisions = append(d.OtherDecisions, fmt.Sprintf("%s was taken over at %s; it lacks the writes under that takeover, and %s any",
				shareText(s), display.Stamp(loss.GetReport().GetKeptCreatedAt()), where))
		}
	}
}

// lossOf returns the loss of a share to which a discarded log gave another owner, or nil. The writes of a former owner
// of the surviving log are no such loss: the promotion that replaced it has stated theirs.
func lossOf(s *tarnv1.Share, theirs []*tarnv1.LineageEntry) *tarnv1.Loss {
	f := s.GetFencing()
	if len(f.GetLineage()) == 0 || raftfsm.Mirrored(s) {
		return nil
	}
	void := slices.DeleteFunc(slices.Clone(theirs), func(e *tarnv1.LineageEntry) bool {
		shared := e.GetEpoch() < f.GetLineage()[0].GetEpoch() ||
			slices.ContainsFunc(f.GetLineage(), func(own *tarnv1.LineageEntry) bool { return proto.Equal(own, e) })
		return shared || e.GetOwnerReplicaId() == f.GetOwnerReplicaId()
	})
	if !slices.ContainsFunc(void, func(e *tarnv1.LineageEntry) bool { return !e.GetReverted() }) {
		return nil
	}
	first, last := void[0], void[len(void)-1]
	goesOnIn := f.GetEpoch()
	if last.GetEpoch() > goesOnIn {
		goesOnIn = last.GetEpoch() + 1 // the share passes a foreign epoch
	}
	return &tarnv1.Loss{ReplicaId: last.GetOwnerReplicaId(), Discarded: true, Report: &tarnv1.LossReport{
		EpochFrom: last.GetEpoch(), EpochTo: goesOnIn, KeptGuid: first.GetBaseGuid(), KeptCreatedAt: first.GetAt(),
		LastKnownDirtyBytes: -1, Bound: "at_least",
	}}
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
