package cli

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"tarn/cmd/tarn/command"
	"tarn/internal/display"
	"tarn/internal/extraspec"
	tarnv1 "tarn/proto/tarn/v1"
)

// confirmShares lists the shares that will be destroyed and asks for confirmation. It fails if any of
// them cannot be deleted, so that none is.
func (a *app) confirmShares(ctx context.Context, yes bool, shares []target[*tarnv1.Share]) error {
	var lines []string
	for _, t := range shares {
		if err := a.checkUnlocked(ctx, t); err != nil {
			return err
		}
		used, err := a.checkDeletable(ctx, t)
		if err != nil {
			return err
		}
		if extraspec.IsBackup(t.record.GetExtraSpecs()) {
			lines = append(lines, "  the record of the backup "+cmp.Or(t.record.GetName(), t.record.GetId())+"; a source keeps its datasets")
			continue
		}
		switch name := cmp.Or(t.record.GetName(), t.record.GetId()); {
		case !t.record.GetKeepsDataset():
			lines = append(lines, fmt.Sprintf("  share %s: %s, %s used", name, shareSizeText(t.record), used))
		case t.record.GetHasReplicas():
			lines = append(lines, "  the copies of share "+name+"; its active replica's dataset stays")
		default:
			lines = append(lines, "  the record of share "+name+", with its access rules; its dataset stays")
		}
	}
	return a.Confirm(ctx, yes, "This destroys for good:\n%s", command.PrintableLines(strings.Join(lines, "\n")))
}

// checkDeletable returns the space that a share uses. It fails if the share has snapshots, or more
// replicas than tarn:replicas asks for: users must delete those explicitly first.
func (a *app) checkDeletable(ctx context.Context, t target[*tarnv1.Share]) (used string, err error) {
	id := t.record.GetId()
	wanted, _ := strconv.Atoi(t.record.GetExtraSpecs()[extraspec.ReplicasKey]) // these replicas are deleted with the share
	replicas, err := a.api.Replicas.ListReplicas(ctx, &tarnv1.ListReplicasRequest{ShareId: id})
	if err != nil {
		return "", err
	}
	if ids := members(t.record); len(ids) > max(1, wanted) {
		return "", fail(exitRefused, "nothing was done: share %s has %d replicas", t.ref, len(ids)).
			next("delete one first, and a second one goes with it: `tarn replica delete %s --wait`", ids[len(ids)-1])
	}
	counted := slices.DeleteFunc(slices.Clone(replicas.GetReplicas()), func(r *tarnv1.Replica) bool {
		return r.GetSpareFor() != "" || r.GetMovesFrom() != "" || r.GetOffsite().GetLentGuid() != 0
	})
	for _, r := range counted {
		if len(counted) > max(1, wanted) && !isActive(r) {
			return "", fail(exitRefused, "nothing was done: share %s has %d replicas", t.ref, len(counted)).
				next("delete all but the active one first: `tarn replica delete %s --wait`", r.GetId())
		}
	}
	snapshots, err := a.api.Snapshots.ListSnapshots(ctx, &tarnv1.ListSnapshotsRequest{ShareId: id})
	if err != nil {
		return "", err
	}
	if all := snapshots.GetSnapshots(); len(all) > 0 {
		return "", fail(exitRefused, "nothing was done: share %s has %s", t.ref, command.Plural(len(all), "snapshot")).
			next("delete them first: `tarn snapshot delete %s --wait`", all[0].GetId())
	}
	return usedText(replicas.GetReplicas()), nil
}

// usedText returns the space that the active replica uses, or "unknown".
func usedText(replicas []*tarnv1.Replica) string {
	for _, r := range replicas {
		if r.GetReplicaState() == tarnv1.ReplicaState_REPLICA_STATE_ACTIVE && r.GetObserved() != nil {
			return bytesText(r.GetObserved().GetUsedBytes())
		}
	}
	return "unknown"
}

// confirmReplicas asks for confirmation if the deletion loses states, or leaves a share without an in-sync secondary.
func (a *app) confirmReplicas(ctx context.Context, yes bool, replicas []target[*tarnv1.Replica]) error {
	if !a.WillAsk(yes) {
		return nil
	}
	stays := func(id string) bool {
		return !slices.ContainsFunc(replicas, func(t target[*tarnv1.Replica]) bool { return t.record.GetId() == id })
	}
	var lines, losses []string
	for _, t := range replicas {
		answer, err := a.api.Replicas.ListReplicas(ctx, &tarnv1.ListReplicasRequest{ShareId: t.record.GetShareId()})
		if err != nil {
			return err
		}
		if !slices.ContainsFunc(answer.GetReplicas(), func(r *tarnv1.Replica) bool { return stays(r.GetId()) && isInSync(r) }) {
			lines = append(lines, fmt.Sprintf("  replica %s: %s used, %s", t.ref,
				bytesText(t.record.GetObserved().GetUsedBytes()), enumText(t.record.GetReplicaState())))
		}
		history, _ := a.api.Shares.GetShareHistory(ctx, &tarnv1.GetShareHistoryRequest{Id: t.record.GetShareId()}) // a failure leaves the states unknown
		losses = append(losses, soleStates(history, t, stays)...)
	}
	if len(lines) > 0 {
		lines = slices.Insert(lines, 0, "This destroys the last copies beside the active replicas:")
	}
	if lines = append(lines, losses...); len(lines) == 0 {
		return nil
	}
	return a.Confirm(ctx, yes, "%s", command.PrintableLines(strings.Join(lines, "\n")))
}

// soleStates returns sentences about the states of a replica that no replica which stays is known to have.
func soleStates(h *tarnv1.ShareHistory, t target[*tarnv1.Replica], stays func(replicaID string) bool) (lines []string) {
	var names []string
	for _, s := range h.GetStates() {
		if slices.Contains(s.GetReplicaIds(), t.record.GetId()) && !slices.ContainsFunc(s.GetReplicaIds(), stays) {
			names = append(names, s.GetMember()+"@"+s.GetName())
		}
	}
	if len(names) > 0 {
		lines = append(lines, fmt.Sprintf("This destroys %s that only replica %s is known to have: %s", command.Plural(len(names), "snapshot"), t.ref, display.Some(names)))
	}
	listed := func(r *tarnv1.HistorySource) bool {
		return r.GetReplicaId() == t.record.GetId() && r.GetError() == "" && r.GetOmitted() == 0
	}
	if !slices.ContainsFunc(h.GetReplicas(), listed) {
		lines = append(lines, fmt.Sprintf("Replica %s may have snapshots that no other has: its host has not listed them all.", t.ref))
	}
	return lines
}

// isInSync reports whether r is an available, in-sync secondary, which could take over from the active
// replica.
func isInSync(r *tarnv1.Replica) bool {
	return r.GetReplicaState() == tarnv1.ReplicaState_REPLICA_STATE_IN_SYNC && r.GetStatus() == tarnv1.Status_STATUS_AVAILABLE
}

// confirmSnapshots asks for confirmation for every snapshot, because a snapshot may hold the only copy
// of files that were changed since.
func (a *app) confirmSnapshots(ctx context.Context, yes bool, snapshots []target[*tarnv1.Snapshot]) error {
	if !a.WillAsk(yes) {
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
	return a.Confirm(ctx, yes, "This destroys on all replicas, with what was changed or removed since:\n%s", command.PrintableLines(strings.Join(lines, "\n")))
}

// deleteAll deletes records that hold no user data. It resolves all refs before it deletes the first
// record.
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
		a.PrintResult(t.record.GetId(), "%s %s deleted", kind, t.ref)
	}
	return nil
}

// deleteInTurn calls remove for each target in order. At the first error it stops and prints the
// targets that it has not tried.
func deleteInTurn[T identified](a *app, all []target[T], remove func(target[T]) error) error {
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
			fmt.Fprintf(a.stderr, "%d of %d are not deleted, and stay: %s\n", len(rest), len(all), command.Printable(strings.Join(rest, " ")))
		}
		return err
	}
	return nil
}
