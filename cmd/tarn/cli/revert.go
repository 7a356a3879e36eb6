package cli

import (
	"cmp"
	"context"
	"fmt"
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
	if s, err = a.requestRevert(ctx, req); err != nil {
		return err
	}
	if lineage := s.GetFencing().GetLineage(); s.GetTree() != nil {
		if err := a.reportMemberStates(ctx, s, func(m *tarnv1.Share) (*timestamppb.Timestamp, bool) { return revertedTo(m, s) }); err != nil {
			return err
		}
	} else if len(lineage) > 0 {
		a.reportChosenState(c.At, lineage[len(lineage)-1].GetBaseTakenAt())
	}
	fmt.Fprintf(a.stderr, "the newer data are kept aside on each host, until `tarn replica divergent purge %s --reason WHY`\n", shellWord(c.Share))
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
	before, err := a.withMembers(ctx, s)
	if err != nil {
		return s, err
	}
	end, err := awaitAvailable(ctx, a, c.waitFlags, "share "+c.Share, s.GetId(), a.api.Shares.GetShare)
	if err == nil {
		err = checkReverted([]*tarnv1.Share{s}, []*tarnv1.Share{end})
	}
	if err != nil || s.GetGroupId() == "" {
		return end, err
	}
	if err := a.awaitMembers(ctx, c.waitFlags, s.GetGroupId()); err != nil {
		return end, err
	}
	after, err := a.withMembers(ctx, end)
	return end, cmp.Or(err, checkReverted(before, after))
}

// withMembers returns the shares of a group, or the share alone if it is no group.
func (a *app) withMembers(ctx context.Context, s *tarnv1.Share) ([]*tarnv1.Share, error) {
	if s.GetTree() == nil {
		return []*tarnv1.Share{s}, nil
	}
	return a.members(ctx, s)
}

// checkReverted compares the shares at the start of a revert with those at its end.
func checkReverted(before, after []*tarnv1.Share) error {
	epochs := map[string]uint64{}
	for _, s := range before {
		epochs[s.GetId()] = s.GetFencing().GetEpoch()
	}
	for _, s := range after {
		if epoch, known := epochs[s.GetId()]; known && epoch != s.GetFencing().GetEpoch() {
			name := command.Printable(cmp.Or(s.GetName(), s.GetId()))
			return fail(exitFailure, "the revert was cancelled or interrupted, and share %s may have the data from before", name).
				next("`tarn message list --resource %s` says which; then repeat the command", s.GetId())
		}
	}
	return nil
}

// revertedTo returns the time of the state to which a member went back with its group's last revert, if it did.
func revertedTo(m, group *tarnv1.Share) (*timestamppb.Timestamp, bool) {
	last := func(s *tarnv1.Share) *tarnv1.LineageEntry {
		all := append([]*tarnv1.LineageEntry{nil}, s.GetFencing().GetLineage()...)
		return all[len(all)-1]
	}
	return last(m).GetBaseTakenAt(), last(m).GetReverted() && proto.Equal(last(m).GetAt(), last(group).GetAt())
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
