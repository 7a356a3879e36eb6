package cli

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"tarn/cmd/tarn/command"
	"tarn/controlplane/client"
	"tarn/internal/extraspec"
	tarnv1 "tarn/proto/tarn/v1"
)

type shareRevert struct {
	waitFlags
	command.YesFlag
	Share    string `arg:"" help:"Name, id, dataset or path of the share."`
	Snapshot string `arg:"" optional:"" help:"Name or id of the share's latest snapshot."`
	At       moment `aliases:"to" help:"Revert to the state at this time instead of a snapshot: ${times}." placeholder:"TIME"`
	consistentFlag
}

func (c *shareRevert) Run(ctx context.Context, a *app, api *client.Client) error {
	if (c.Snapshot == "") == !c.At.given() {
		return usage("name either a snapshot or --at TIME").next("`tarn history %s` lists both", shellWord(c.Share))
	}
	s, err := a.share(ctx, c.Share)
	if err != nil {
		return err
	}
	if s.GetMirror() != nil {
		return fail(exitRefused, "revert is not available for writable shares").next("`tarn share create --snapshot SNAPSHOT --size GIB` makes a new share from a snapshot")
	}
	if extraspec.IsBackup(s.GetExtraSpecs()) { // the refusal names the next command
		c.Yes = true
	}
	req, target, err := c.request(ctx, a, s.GetId())
	if err != nil {
		return err
	}
	err = a.Confirm(ctx, c.Yes, "Share %s goes back to %s.\nWhat was written since leaves the share, and clients have to mount it again.",
		command.Printable(cmp.Or(s.GetName(), s.GetId())), target)
	if err != nil {
		return err
	}
	return c.revert(ctx, a, req)
}

// revert sends the request, and reports its outcome. --timeout also covers the request, which waits for hosts.
func (c *shareRevert) revert(ctx context.Context, a *app, req *tarnv1.RevertShareRequest) error {
	begun, asking := time.Now(), ctx
	if c.Wait {
		var cancel context.CancelFunc
		asking, cancel = context.WithTimeout(ctx, c.Timeout)
		defer cancel()
	}
	s, err := a.requestRevert(asking, req)
	if err != nil && c.Wait && time.Since(begun) >= c.Timeout {
		return fail(exitUnavailable, "share %s: no answer after %s, so the revert may not have begun", c.Share, c.Timeout).
			next("`tarn share show %s` says whether it has, and whether its hosts are up", req.GetId())
	} else if err != nil {
		return err
	}
	c.Timeout -= time.Since(begun).Truncate(time.Second)
	if lineage := s.GetFencing().GetLineage(); s.GetTree() != nil {
		if err := a.reportMemberStates(ctx, s, func(m *tarnv1.Share) (*timestamppb.Timestamp, bool) { return revertedTo(m, s) }); err != nil {
			return err
		}
	} else if len(lineage) > 0 {
		a.reportChosenState(c.At, lineage[len(lineage)-1].GetBaseTakenAt())
	}
	fmt.Fprintf(a.stderr, "the newer data are kept aside on each host, until `tarn replica divergent purge %s --revert %d --reason WHY`\n",
		shellWord(c.Share), s.GetFencing().GetEpoch())
	if c.Wait {
		if s, err = c.await(ctx, a, s); err != nil {
			return err
		}
	}
	return shareView.printDone(a, s, "share "+c.Share+doneText(c.Wait, "reverted")+"; NFS clients have to mount it again")
}

// requestRevert explains the wait for a host that has just died, which the leader asks for its containers.
func (a *app) requestRevert(ctx context.Context, req *tarnv1.RevertShareRequest) (*tarnv1.Share, error) {
	var explaining sync.WaitGroup
	defer explaining.Wait()
	answered := make(chan struct{})
	defer close(answered)
	explaining.Go(func() {
		select {
		case <-answered:
		case <-time.After(explainAfter):
			fmt.Fprintln(a.stderr, "no answer yet: the share's hosts have up to 30 s to say which containers have it mounted")
		}
	})
	return a.api.Shares.RevertShare(ctx, req)
}

// explainAfter is longer than the time between a host's reports.
const explainAfter = 8 * time.Second

// request builds the revert request, and a description of the target state for the confirmation
// prompt.
func (c *shareRevert) request(ctx context.Context, a *app, shareID string) (req *tarnv1.RevertShareRequest, target string, err error) {
	if err := c.At.lookUp(ctx, a, shareID); err != nil {
		return nil, "", err
	}
	req = &tarnv1.RevertShareRequest{Id: shareID, At: c.At.Timestamp, Consistent: c.Consistent}
	if c.Snapshot != "" {
		snap, err := a.snapshotOf(ctx, shareID, c.Snapshot)
		req.SnapshotId = snap.GetId()
		return req, "snapshot " + command.Printable(cmp.Or(snap.GetName(), snap.GetId())) + ", taken " + stampText(snap.GetTakenAt()), err
	}
	if !a.WillAsk(c.Yes) {
		return req, "", nil
	}
	h, err := a.api.Shares.GetShareHistory(ctx, &tarnv1.GetShareHistoryRequest{Id: shareID, At: req.GetAt(), Consistent: c.Consistent})
	for _, state := range h.GetStates() {
		req.ExpectedGuid, target = state.GetGuid(), "its state of "+stampText(state.GetTakenAt())
	}
	if len(h.GetStates()) > 1 {
		target = fmt.Sprintf("the states of %d datasets; the newest is %s", len(h.GetStates()), strings.Replace(target, "its state ", "", 1))
	}
	return req, target, err
}

// await waits for the end of a revert. It fails if the epoch of the share or of a member changed meanwhile, because a
// cancellation or a failover may have undone the revert.
func (c *shareRevert) await(ctx context.Context, a *app, s *tarnv1.Share) (*tarnv1.Share, error) {
	a.SetPending("the share is reverted all the same", "`tarn share show "+s.GetId()+"` says when")
	a.held = blockingHost{share: s.GetId(), by: isActive}
	end, err := awaitAvailable(ctx, a, c.waitFlags, "share "+c.Share, s.GetId(), a.api.Shares.GetShare)
	if err == nil {
		err = checkReverted(s, end)
	}
	if err != nil || s.GetGroupId() == "" {
		return end, err
	}
	if err := a.awaitMembers(ctx, c.waitFlags, s.GetGroupId()); err != nil {
		return end, err
	}
	after, err := a.withMembers(ctx, end)
	return end, cmp.Or(err, checkReverted(s, after...))
}

// withMembers returns the shares of a group, or the share alone if it is no group.
func (a *app) withMembers(ctx context.Context, s *tarnv1.Share) ([]*tarnv1.Share, error) {
	if s.GetTree() == nil {
		return []*tarnv1.Share{s}, nil
	}
	return a.members(ctx, s)
}

// checkReverted fails if a share has left the epoch that a revert gave it. begun is the answer to that request.
func checkReverted(begun *tarnv1.Share, after ...*tarnv1.Share) error {
	for _, s := range after {
		epoch := revertOf(s, begun, begun.GetFencing().GetEpoch()).GetEpoch()
		if s.GetId() == begun.GetId() {
			epoch = begun.GetFencing().GetEpoch()
		}
		if epoch != 0 && epoch != s.GetFencing().GetEpoch() {
			name := command.Printable(cmp.Or(s.GetName(), s.GetId()))
			return fail(exitFailure, "the revert was cancelled or interrupted, and share %s may have the data from before", name).
				next("`tarn message list --resource %s` says which; then repeat the command", s.GetId())
		}
	}
	return nil
}

// revertedTo returns the time of the state to which a member went back with its group's last revert, if it did.
func revertedTo(m, group *tarnv1.Share) (*timestamppb.Timestamp, bool) {
	e := revertOf(m, group, group.GetFencing().GetEpoch())
	return e.GetBaseTakenAt(), e != nil
}

// revertOf returns the part of m in the revert that began an epoch of share, or nil. m is that share, or its member.
func revertOf(m, share *tarnv1.Share, epoch uint64) *tarnv1.LineageEntry {
	all := share.GetFencing().GetLineage()
	i := slices.IndexFunc(all, func(e *tarnv1.LineageEntry) bool { return e.GetEpoch() == epoch && e.GetReverted() })
	if i < 0 {
		return nil
	}
	if m.GetId() == share.GetId() {
		return all[i]
	}
	for _, e := range slices.Backward(m.GetFencing().GetLineage()) {
		if e.GetReverted() && proto.Equal(e.GetAt(), all[i].GetAt()) {
			return e
		}
	}
	return nil
}

// copiesOfRevert returns those of a share's divergent copies that the revert which began an epoch has put aside.
func (a *app) copiesOfRevert(ctx context.Context, s *tarnv1.Share, epoch uint64, all []*tarnv1.DivergentCopy) ([]*tarnv1.DivergentCopy, error) {
	if revertOf(s, s, epoch) == nil {
		return nil, usage("epoch %d of the share did not begin with a revert that is still recorded", epoch).
			next("`tarn replica divergent list %s` shows its copies, and each can be purged by its GUID", s.GetId())
	}
	parts, err := a.withMembers(ctx, s)
	byID := map[string]*tarnv1.Share{s.GetId(): s}
	for _, m := range parts {
		byID[m.GetId()] = m
	}
	return slices.DeleteFunc(all, func(d *tarnv1.DivergentCopy) bool {
		m := byID[d.GetShareId()]
		return !isOfRevert(d, m, revertOf(m, s, epoch))
	}), err
}

// revertClockSlack is how far the clock of a host may be behind the leader's for its copies to count as those of a revert.
const revertClockSlack = 2 * time.Second

// isOfRevert reports whether the revert e of a share, which may be nil, has put d aside. A former owner that returns
// after the revert puts the writes that a failover has lost into the same copy, so that one does not count.
func isOfRevert(d *tarnv1.DivergentCopy, s *tarnv1.Share, e *tarnv1.LineageEntry) bool {
	hasLoss := slices.ContainsFunc(s.GetLosses(), func(l *tarnv1.Loss) bool {
		return l.GetReplicaId() == d.GetReplicaId() && l.GetReport().GetEpochFrom() == d.GetEpoch()
	})
	return e != nil && !hasLoss && d.GetReason() == tarnv1.DivergentReason_DIVERGENT_REASON_REVERT && d.GetBaseGuid() == e.GetBaseGuid() &&
		d.GetEpoch() < e.GetEpoch() && !d.GetCreatedAt().AsTime().Before(e.GetAt().AsTime().Add(-revertClockSlack))
}

// snapshotOf returns the snapshot with the given name or id. A name is looked up in this share only,
// since other shares may use it too.
func (a *app) snapshotOf(ctx context.Context, shareID, ref string) (*tarnv1.Snapshot, error) {
	if _, ok := asID(ref); ok || ref == "" {
		return a.snapshot(ctx, ref)
	}
	answer, err := a.api.Snapshots.ListSnapshots(ctx, &tarnv1.ListSnapshotsRequest{Name: ref, ShareId: shareID})
	if err != nil {
		return nil, err
	}
	var all []found[*tarnv1.Snapshot]
	for _, s := range answer.GetSnapshots() {
		all = append(all, found[*tarnv1.Snapshot]{s, "taken " + stampText(s.GetTakenAt())})
	}
	return pick("snapshot", ref, all)
}
