package cli

import (
	"cmp"
	"context"
	"fmt"
	"strings"

	"github.com/google/uuid"

	"tarn/cmd/tarn/command"
	"tarn/internal/display"
	tarnv1 "tarn/proto/tarn/v1"
)

// found is a record that matches a name. detail distinguishes it from other matches in an error
// message.
type found[T any] struct {
	record T
	detail string
}

// identified is a record with an id.
type identified interface{ GetId() string }

// pick returns the only record in all. It fails if the name ref matched no record or several.
func pick[T identified](noun, ref string, all []found[T]) (T, error) {
	var none T
	switch len(all) {
	case 0:
		return none, fail(exitNotFound, "no %s %q", noun, ref).next("`tarn %slist` shows what there is", strings.TrimPrefix(noun+" ", "share "))
	case 1:
		return all[0].record, nil
	}
	lines := make([]string, len(all))
	for i, f := range all {
		lines[i] = "  " + f.record.GetId() + "  " + f.detail
	}
	return none, fail(exitUsage, "%s %q is ambiguous:\n%s", noun, ref, strings.Join(lines, "\n")).next("give the id")
}

// doubtAbsence turns "not found" into "unknown" if no leader has answered. A node that has just started may not have
// applied its log yet.
func (a *app) doubtAbsence(err error) error {
	if command.ExitCode(err) != exitNotFound || a.api == nil || !a.api.ReadStale() {
		return err
	}
	return fail(exitUnavailable, "it is not known whether that exists: no leader answers, and the node that does has no such record").
		next("`tarn status` says why there is no leader")
}

// asID returns ref in canonical form and true if ref is a UUID.
func asID(ref string) (string, bool) {
	if len(ref) != 36 {
		return "", false
	}
	id, err := uuid.Parse(ref)
	return id.String(), err == nil
}

// target is a record that a command acts on, with the name or id that the user gave for it.
type target[T identified] struct {
	ref    string
	record T
}

// resolveAll resolves all refs before a command acts on the first, so that one wrong name changes
// nothing. A record that is named twice is returned once.
func resolveAll[T identified](ctx context.Context, refs []string, find func(context.Context, string) (T, error)) ([]target[T], error) {
	var all []target[T]
	seen := map[string]bool{}
	for _, ref := range refs {
		record, err := find(ctx, ref)
		if err != nil && len(refs) > 1 {
			return nil, fmt.Errorf("nothing was done: %w", err)
		}
		if err != nil {
			return nil, err
		}
		if !seen[record.GetId()] {
			all = append(all, target[T]{ref, record})
		}
		seen[record.GetId()] = true
	}
	return all, nil
}

// optionalID returns the id of the record that a flag names, or "" if the flag was not given.
func optionalID[T identified](ctx context.Context, ref string, find func(context.Context, string) (T, error)) (string, error) {
	if ref == "" {
		return "", nil
	}
	record, err := find(ctx, ref)
	return record.GetId(), err
}

// idOf resolves a name to an id. It returns a UUID without a lookup, so the caller's next RPC has to
// report an unknown id.
func idOf[T identified](ctx context.Context, ref string, find func(context.Context, string) (T, error)) (string, error) {
	if id, ok := asID(ref); ok {
		return id, nil
	}
	record, err := find(ctx, ref)
	return record.GetId(), err
}

// share returns the share with the given name or id, or else with that dataset or path.
func (a *app) share(ctx context.Context, ref string) (*tarnv1.Share, error) {
	return a.shareOrPlace(ctx, ref, false)
}

func (a *app) shareNamed(ctx context.Context, ref string) (*tarnv1.Share, error) {
	return a.shareAmong(ctx, ref, false)
}

// shareOrPlace is share. With deleted, a name is that of a soft-deleted share.
func (a *app) shareOrPlace(ctx context.Context, ref string, deleted bool) (*tarnv1.Share, error) {
	s, err := a.shareAmong(ctx, ref, deleted)
	if command.ExitCode(err) == exitNotFound && strings.Contains(ref, "/") {
		return a.shareAt(ctx, ref)
	}
	return s, err
}

func (a *app) shareAmong(ctx context.Context, ref string, deleted bool) (*tarnv1.Share, error) {
	if id, ok := asID(ref); ok {
		return a.api.Shares.GetShare(ctx, &tarnv1.GetRequest{Id: id})
	}
	if ref == "" {
		return nil, emptyNameError("share")
	}
	answer, err := a.api.Shares.ListShares(ctx, &tarnv1.ListSharesRequest{Name: ref, IsSoftDeleted: deleted})
	if err != nil {
		return nil, err
	}
	var all []found[*tarnv1.Share]
	for _, s := range answer.GetShares() {
		all = append(all, found[*tarnv1.Share]{s, enumText(s.GetStatus()) + ", created " + stampText(s.GetCreatedAt())})
	}
	if deleted && len(all) == 0 {
		return nil, fail(exitNotFound, "no softly deleted share %q", ref).next("`tarn share list --deleted` shows what there is")
	}
	return pick("share", ref, all)
}

// emptyNameError returns the error for an empty name, which as a list filter would match every record.
func emptyNameError(noun string) error {
	return usage("the name of the %s is empty", noun).next(unsetHint)
}

// unsetHint points to the usual cause of an empty name.
const unsetHint = "look whether a variable in the command is not set"

func (a *app) shareID(ctx context.Context, ref string) (string, error) {
	return idOf(ctx, ref, a.share)
}

// snapshot returns the snapshot with the given name or id.
func (a *app) snapshot(ctx context.Context, ref string) (*tarnv1.Snapshot, error) {
	if id, ok := asID(ref); ok {
		return a.api.Snapshots.GetSnapshot(ctx, &tarnv1.GetRequest{Id: id})
	}
	if ref == "" {
		return nil, emptyNameError("snapshot")
	}
	answer, err := a.api.Snapshots.ListSnapshots(ctx, &tarnv1.ListSnapshotsRequest{Name: ref})
	if err != nil {
		return nil, err
	}
	var all []found[*tarnv1.Snapshot]
	for _, s := range answer.GetSnapshots() {
		all = append(all, found[*tarnv1.Snapshot]{s, "of share " + s.GetShareId()})
	}
	if len(all) == 0 && strings.HasPrefix(ref, "tarn.") {
		return nil, fail(exitNotFound, "%s is a state of a share's history, and no user's snapshot: only retention removes it", command.Printable(ref)).
			next("`tarn runbook freeing space` says how to remove states sooner")
	}
	return pick("snapshot", ref, all)
}

func (a *app) snapshotID(ctx context.Context, ref string) (string, error) {
	return idOf(ctx, ref, a.snapshot)
}

// shareType returns the share type with the given name or id. The server resolves names.
func (a *app) shareType(ctx context.Context, ref string) (*tarnv1.ShareType, error) {
	return a.api.ShareTypes.GetShareType(ctx, &tarnv1.GetRequest{Id: ref})
}

func (a *app) shareTypeID(ctx context.Context, ref string) (string, error) {
	t, err := a.shareType(ctx, ref)
	return t.GetId(), err
}

func (a *app) hostID(ctx context.Context, ref string) (string, error) {
	if id, ok := asID(ref); ok {
		return id, nil
	}
	h, err := a.api.Hosts.GetHost(ctx, &tarnv1.GetRequest{Id: ref})
	return h.GetId(), err
}

// replica returns the replica that ref names: an id, or SHARE/WHERE, where WHERE is a zone, a host, a
// pool or "active".
func (a *app) replica(ctx context.Context, ref string) (*tarnv1.Replica, error) {
	if id, ok := asID(ref); ok {
		return a.api.Replicas.GetReplica(ctx, &tarnv1.GetRequest{Id: id})
	}
	slash := strings.LastIndexByte(ref, '/')
	switch slash {
	case -1:
		return nil, usage("replica %q is neither an id nor SHARE/ZONE, SHARE/HOST or SHARE/active", ref).
			next("`tarn replica list` shows the shares and hosts")
	case 0, len(ref) - 1:
		return nil, usage("replica %q: one side of the slash is empty", ref).next(unsetHint)
	}
	r, err := a.replicaBySlash(ctx, ref, a.shareNamed)
	if command.ExitCode(err) == exitNotFound && strings.Count(ref, "/") > 1 {
		return a.replicaBySlash(ctx, ref, a.share)
	}
	return r, err
}

// replicaBySlash resolves SHARE/WHERE. It tries to split ref at every slash, because the names of
// shares and zones may contain slashes.
func (a *app) replicaBySlash(ctx context.Context, ref string, find shareFinder) (*tarnv1.Replica, error) {
	var all []found[*tarnv1.Replica]
	var noShare, ambiguous error
	shares := 0
	for slash := strings.LastIndexByte(ref, '/'); slash > 0; slash = strings.LastIndexByte(ref[:slash], '/') {
		at, err := a.replicasAt(ctx, ref[:slash], ref[slash+1:], find)
		switch {
		case err == nil:
			shares++
		case command.ExitCode(err) == exitUsage:
			ambiguous = cmp.Or(ambiguous, err)
		case command.ExitCode(err) != exitNotFound:
			return nil, err
		case noShare == nil:
			noShare = err
		}
		all = append(all, at...)
	}
	if len(all) == 0 && ambiguous != nil {
		return nil, ambiguous
	}
	if shares == 0 {
		return nil, noShare
	}
	return pick("replica", ref, all)
}

type shareFinder = func(ctx context.Context, ref string) (*tarnv1.Share, error)

func (a *app) replicasAt(ctx context.Context, share, where string, find shareFinder) ([]found[*tarnv1.Replica], error) {
	shareID, err := idOf(ctx, share, find)
	if err != nil {
		return nil, err
	}
	answer, err := a.api.Replicas.ListReplicas(ctx, &tarnv1.ListReplicasRequest{ShareId: shareID})
	if err != nil {
		return nil, err
	}
	var all []found[*tarnv1.Replica]
	for _, r := range answer.GetReplicas() {
		if display.IsAt(r, where) {
			all = append(all, found[*tarnv1.Replica]{r, enumText(r.GetReplicaState()) + " at " + r.GetHost()})
		}
	}
	return all, nil
}

func (a *app) replicaID(ctx context.Context, ref string) (string, error) {
	return idOf(ctx, ref, a.replica)
}
