package cli

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"

	tarnv1 "tarn/proto/tarn/v1"
)

// yesFlag is the answer to the question before data are destroyed.
type yesFlag struct {
	Yes bool `help:"Do not ask. Only a person at a terminal is asked."`
}

// confirmShares says what goes with shares. None goes if one of them cannot.
func (a *app) confirmShares(ctx context.Context, yes bool, shares []target[*tarnv1.Share]) error {
	var lines []string
	for _, t := range shares {
		if err := a.unlocked(ctx, t); err != nil {
			return err
		}
		used, err := a.onlyCopy(ctx, t)
		if err != nil {
			return err
		}
		lines = append(lines, fmt.Sprintf("  share %s: %s, %s used", cmp.Or(t.record.GetName(), t.record.GetId()), shareSizeText(t.record), used))
	}
	return a.confirm(ctx, yes, "This destroys for good:\n%s", printableLines(strings.Join(lines, "\n")))
}

// onlyCopy tells how much a share uses that has nothing but its active replica: others, and
// snapshots, are deleted first, by their names.
func (a *app) onlyCopy(ctx context.Context, t target[*tarnv1.Share]) (used string, err error) {
	id := t.record.GetId()
	wanted, _ := strconv.Atoi(t.record.GetExtraSpecs()["tarn:replicas"]) // these go with the share
	replicas, err := a.api.Replicas.ListReplicas(ctx, &tarnv1.ListReplicasRequest{ShareId: id})
	if err != nil {
		return "", err
	}
	for _, r := range replicas.GetReplicas() {
		if len(replicas.GetReplicas()) > max(1, wanted) && !active(r) {
			return "", fail(exitRefused, "nothing was done: share %s has %d replicas", t.ref, len(replicas.GetReplicas())).
				next("delete all but the active one first: `tarn replica delete %s --wait`", r.GetId())
		}
	}
	snapshots, err := a.api.Snapshots.ListSnapshots(ctx, &tarnv1.ListSnapshotsRequest{ShareId: id})
	if err != nil {
		return "", err
	}
	if all := snapshots.GetSnapshots(); len(all) > 0 {
		return "", fail(exitRefused, "nothing was done: share %s has %s", t.ref, counted(len(all), "snapshot")).
			next("delete them first: `tarn snapshot delete %s --wait`", all[0].GetId())
	}
	return usedText(replicas.GetReplicas()), nil
}

// usedText is what the active replica takes.
func usedText(replicas []*tarnv1.Replica) string {
	for _, r := range replicas {
		if r.GetReplicaState() == tarnv1.ReplicaState_REPLICA_STATE_ACTIVE && r.GetObserved() != nil {
			return bytesText(r.GetObserved().GetUsedBytes())
		}
	}
	return "unknown"
}

// confirmReplicas asks where no other copy of a share is left that is in sync.
func (a *app) confirmReplicas(ctx context.Context, yes bool, replicas []target[*tarnv1.Replica]) error {
	if !a.asks(yes) {
		return nil
	}
	goes := func(r *tarnv1.Replica) bool {
		return slices.ContainsFunc(replicas, func(t target[*tarnv1.Replica]) bool { return t.record.GetId() == r.GetId() })
	}
	var lines []string
	for _, t := range replicas {
		answer, err := a.api.Replicas.ListReplicas(ctx, &tarnv1.ListReplicasRequest{ShareId: t.record.GetShareId()})
		if err != nil {
			return err
		}
		if !slices.ContainsFunc(answer.GetReplicas(), func(r *tarnv1.Replica) bool { return !goes(r) && isCopy(r) }) {
			lines = append(lines, fmt.Sprintf("  replica %s: %s used, %s", t.ref,
				bytesText(t.record.GetObserved().GetUsedBytes()), enumText(t.record.GetReplicaState())))
		}
	}
	if len(lines) == 0 {
		return nil
	}
	return a.confirm(ctx, yes, "This destroys the last copies beside the active replicas:\n%s", printableLines(strings.Join(lines, "\n")))
}

// isCopy tells whether a replica could take over from the active one.
func isCopy(r *tarnv1.Replica) bool {
	return r.GetReplicaState() == tarnv1.ReplicaState_REPLICA_STATE_IN_SYNC && r.GetStatus() == tarnv1.Status_STATUS_AVAILABLE
}

// confirmSnapshots asks always: what was changed since is nowhere else.
func (a *app) confirmSnapshots(ctx context.Context, yes bool, snapshots []target[*tarnv1.Snapshot]) error {
	if !a.asks(yes) {
		return nil
	}
	var lines []string
	for _, t := range snapshots {
		s := t.record
		share, err := a.api.Shares.GetShare(ctx, &tarnv1.GetRequest{Id: s.GetShareId()})
		if err != nil {
			return err
		}
		lines = append(lines, fmt.Sprintf("  snapshot %s of share %s, taken %s", cmp.Or(s.GetName(), s.GetId()), cmp.Or(share.GetName(), share.GetId()), stampText(s.GetTakenAt())))
	}
	return a.confirm(ctx, yes, "This destroys on all replicas, with what was changed or removed since:\n%s", printableLines(strings.Join(lines, "\n")))
}

// deleteAll deletes records that hold no data, after it has found them all.
func (v view[T]) deleteAll(ctx context.Context, a *app, kind string, refs []string,
	get func(context.Context, *tarnv1.GetRequest) (T, error), remove func(context.Context, *tarnv1.GetRequest) (*tarnv1.Empty, error),
) error {
	all, err := resolveAll(ctx, refs, func(ctx context.Context, ref string) (*tarnv1.GetRequest, error) {
		record, err := get(ctx, &tarnv1.GetRequest{Id: ref})
		return &tarnv1.GetRequest{Id: v.id(record)}, err
	})
	if err != nil {
		return err
	}
	for _, t := range all {
		if _, err := remove(ctx, t.record); err != nil {
			return err
		}
		a.printResult(t.record.GetId(), "%s %s deleted", kind, t.ref)
	}
	return nil
}

// inTurn deletes one record after the other. If it ends early, it says which ones it has not begun with.
func inTurn[T identified](a *app, all []target[T], remove func(target[T]) error) error {
	for i, t := range all {
		err := remove(t)
		if err == nil {
			continue
		}
		var rest []string
		for _, t := range all[i+1:] {
			rest = append(rest, shellWord(t.ref))
		}
		if len(rest) > 0 {
			fmt.Fprintf(a.stderr, "%d of %d are not deleted, and stay: %s\n", len(rest), len(all), printable(strings.Join(rest, " ")))
		}
		return err
	}
	return nil
}
