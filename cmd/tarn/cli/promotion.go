package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"time"

	"tarn/cmd/tarn/command"
	"tarn/internal/display"
	"tarn/internal/promotion"
	tarnv1 "tarn/proto/tarn/v1"
)

// briefWait is how long a command may wait, as for a unit to stop, before the reason is worth showing.
const briefWait = 500 * time.Millisecond

// awaitActive waits for the promotion opID to end. After a forced promotion it prints the loss report.
func (a *app) awaitActive(ctx context.Context, flags waitFlags, r *tarnv1.Replica, opID string) (*tarnv1.Replica, error) {
	var op *tarnv1.Promotion
	start := time.Now()
	err := a.await(ctx, flags, "promotion", func(ctx context.Context) (progress, error) {
		var err error
		if op, err = a.api.Promotion(ctx, r, opID); err != nil {
			return progress{}, err
		}
		if r, err = a.api.Replicas.GetReplica(ctx, &tarnv1.GetRequest{Id: r.GetId()}); err != nil {
			return progress{}, err
		}
		p, err := promotionProgress(op, r)
		if time.Since(start) < briefWait && op.GetOutcome() == tarnv1.PromotionOutcome_PROMOTION_OUTCOME_RUNNING && notableWait(op) != "" {
			p.text = display.PromotionStep(promotion.Step(op))
		}
		if errors.Is(err, errPromotionEnded) {
			a.Pending = command.Pending{}
			return p, a.explainCancelled(ctx, r, err)
		}
		return p, err
	})
	if err != nil {
		return nil, err
	}
	fmt.Fprintf(a.stderr, "promotion: complete after %s\n", command.ShortDuration(time.Since(start)))
	printLoss(a.stderr, op)
	return r, nil
}

func promotionProgress(op *tarnv1.Promotion, r *tarnv1.Replica) (progress, error) {
	switch op.GetOutcome() {
	case tarnv1.PromotionOutcome_PROMOTION_OUTCOME_RUNNING:
		return stepProgress(op, r), nil
	case tarnv1.PromotionOutcome_PROMOTION_OUTCOME_COMPLETED:
		p, err := statusProgress(r.GetStatus())
		if p.text = "the new active replica is starting"; p.done {
			p.text = "the new active replica is served"
		}
		switch e := r.GetObserved().GetError(); e.GetCode() {
		case tarnv1.ReplicaErrorCode_REPLICA_ERROR_CODE_EXPORT_FAILED, tarnv1.ReplicaErrorCode_REPLICA_ERROR_CODE_PROPERTIES_DIFFER:
			p.text += ": " + command.Printable(e.GetMessage())
		}
		return p, err
	}
	return progress{}, fail(exitRefused, "%w", errPromotionEnded).next("`tarn message list --resource %s` says why", r.GetId())
}

// stepProgress describes the step of a running promotion.
func stepProgress(op *tarnv1.Promotion, r *tarnv1.Replica) progress {
	if waits := notableWait(op); waits != "" {
		return progress{text: "waits for " + command.Printable(waits), fraction: -1}
	}
	step := promotion.Step(op)
	out := progress{text: display.PromotionStep(step), fraction: -1}
	if lag := r.GetObserved().GetLag(); lag != nil && step == tarnv1.PromotionStepKind_PROMOTION_STEP_KIND_CATCH_UP {
		out.figures = ", " + durationText(lag) + " behind"
	}
	return out
}

// notableWait returns the reason why a promotion waits, if that is not one of its ordinary steps: for
// example an operator's decision, a process, a queue or the expiry of a lease. Otherwise it returns "".
func notableWait(op *tarnv1.Promotion) string {
	switch op.GetWaitReason() {
	case tarnv1.WaitReason_WAIT_REASON_CATCH_UP, tarnv1.WaitReason_WAIT_REASON_LEADER, tarnv1.WaitReason_WAIT_REASON_OWNER_STOP,
		tarnv1.WaitReason_WAIT_REASON_LAST_SNAPSHOT, tarnv1.WaitReason_WAIT_REASON_SEAL:
		return ""
	}
	return op.GetWaitingFor()
}

var errPromotionEnded = errors.New("promotion ended without making this replica active")

// explainCancelled returns the newest user message about replica r as the error of a cancelled
// promotion. It returns ended if there is no message.
func (a *app) explainCancelled(ctx context.Context, r *tarnv1.Replica, ended error) error {
	answer, err := a.api.Messages.ListMessages(ctx, &tarnv1.ListMessagesRequest{ResourceId: r.GetId()})
	if err != nil || len(answer.GetMessages()) == 0 {
		return ended
	}
	last := slices.MaxFunc(answer.GetMessages(), func(a, b *tarnv1.UserMessage) int {
		return a.GetCreatedAt().AsTime().Compare(b.GetCreatedAt().AsTime())
	})
	return fail(exitRefused, "%s", command.Printable(last.GetUserMessage()))
}

func printLoss(w io.Writer, op *tarnv1.Promotion) {
	loss := op.GetLoss()
	if loss == nil || op.GetMode() != tarnv1.PromotionMode_PROMOTION_MODE_FORCED {
		return
	}
	if loss.GetVerdict() == tarnv1.LossVerdict_LOSS_VERDICT_NONE {
		fmt.Fprintln(w, "kept: everything")
		return
	}
	if loss.GetAfterCleanStop() {
		fmt.Fprintln(w, "kept: everything up to the clean stop of the old active replica; when its host is back, tarn checks that it has not served since")
		return
	}
	from := "snapshot " + guidText(loss.GetKeptGuid())
	if loss.GetMember() != "" {
		from = "in " + command.Printable(loss.GetMember()) + ", the member that has lost most"
	}
	fmt.Fprintf(w, "kept: everything up to %s (%s)\n", stampText(loss.GetKeptCreatedAt()), from)
	text := "lost: the writes after that"
	if loss.GetVerdict() == tarnv1.LossVerdict_LOSS_VERDICT_UNKNOWN {
		text += ", if there were any"
	}
	if at := loss.GetLastContact(); at != nil {
		text += "; the old active replica was last heard of at " + stampText(at) + ", and may have taken more since"
	}
	fmt.Fprintln(w, text)
	if off := display.OffInstant(loss); off != "" {
		fmt.Fprintf(w, "%s; `tarn replica divergent list` shows the copies of former members\n", command.Printable(off))
	}
	for _, s := range loss.GetLostSnapshots() {
		fmt.Fprintf(w, "lost snapshot: %s\n", command.Printable(cmp.Or(s.GetName(), s.GetSnapshotId())))
	}
}
