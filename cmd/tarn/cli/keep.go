package cli

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	"tarn/cmd/tarn/command"
	"tarn/internal/extraspec"
	tarnv1 "tarn/proto/tarn/v1"
)

// keepFlags are the flags of commands that can shorten a retention policy.
type keepFlags struct {
	command.YesFlag
	Now bool `help:"Remove the states that a shorter retention policy does not keep at once, instead of after a day."`
}

// checkKeep returns a usage error if policy is not a valid retention policy. An empty policy is
// accepted.
func checkKeep(flag, policy string) error {
	if err := extraspec.CheckTypedKeep(policy); err != nil && policy != "" {
		return usage("%s %w", flag, err)
	}
	return nil
}

// These values of --keep end a policy of one's own. shareKeep resets a replica to its share's, and groupKeep a member or its
// replica to the group's.
const (
	shareKeep = "share"
	groupKeep = "group"
)

// setKeep sets a replica's retention policy, after confirmLoss.
func (a *app) setKeep(ctx context.Context, r *tarnv1.Replica, policy string, flags keepFlags) (*tarnv1.Replica, error) {
	req := &tarnv1.SetReplicaKeepRequest{Id: r.GetId(), FollowGroup: strings.EqualFold(policy, groupKeep), Now: flags.Now}
	if !req.GetFollowGroup() && !strings.EqualFold(policy, shareKeep) {
		req.Keep = policy
	}
	if err := checkKeep("--keep", req.GetKeep()); err != nil {
		return nil, err
	}
	s, err := a.api.Shares.GetShare(ctx, &tarnv1.GetRequest{Id: r.GetShareId()})
	if policy = req.GetKeep(); err == nil && req.GetFollowGroup() {
		policy, err = a.keepOfGroup(ctx, s, r)
	}
	if err != nil {
		return nil, err
	}
	a.printMembersBeside(s, r, req.GetKeep())
	var loss historyLoss
	loss.add(ctx, a, s.GetId(), cmp.Or(policy, extraspec.KeepText(s, nil)), r.GetId())
	if err := a.confirmLoss(ctx, loss, flags); err != nil {
		return nil, err
	}
	return a.api.Replicas.SetReplicaKeep(ctx, req)
}

// historyLoss sums up the snapshots that new policies would remove.
type historyLoss struct {
	going, total, replicas int
	// unknown has the reasons for which replicas are not counted.
	unknown []string
}

// add counts the loss of a share under policy: that of one replica, or with "" of all that follow the share.
func (l *historyLoss) add(ctx context.Context, a *app, shareID, policy, replicaID string) {
	req := &tarnv1.GetShareRetentionRequest{Id: shareID, Keep: &policy, OfShare: replicaID == ""}
	tried, err := a.api.Shares.GetShareRetention(ctx, req)
	if err != nil {
		l.unknown = append(l.unknown, command.ErrorText(err))
	}
	for _, on := range tried.GetReplicas() {
		if replicaID != "" && replicaID != on.GetReplicaId() {
			continue
		}
		if on.GetError() != "" {
			l.unknown = append(l.unknown, placeText(on)+": "+on.GetError())
		}
		if p := on.GetPreview(); p != nil {
			l.going, l.total, l.replicas = l.going+int(p.GetGoing()), l.total+int(p.GetTotal()), l.replicas+1
		}
	}
}

// addChange counts the loss by a change of a share's extra specs. With now, its former policies end, too.
func (l *historyLoss) addChange(ctx context.Context, a *app, c *tarnv1.ShareSpecsChange, now bool) {
	i := slices.IndexFunc(c.GetChanges(), func(s *tarnv1.SpecChange) bool { return s.GetKey() == extraspec.KeepKey })
	switch {
	case len(c.GetObstacles()) > 0:
	case i >= 0:
		l.add(ctx, a, c.GetShareId(), c.GetChanges()[i].GetTo(), "")
	case now:
		s, _ := a.api.Shares.GetShare(ctx, &tarnv1.GetRequest{Id: c.GetShareId()}) // add reports a failure
		l.add(ctx, a, c.GetShareId(), extraspec.KeepText(s, nil), "")
	}
}

// text says how many states are removed, and when. It is empty for none.
func (l historyLoss) text(now bool) string {
	var lines []string
	if l.going > 0 {
		lines = append(lines, fmt.Sprintf("This policy removes %d of the %d snapshots on %s.", l.going, l.total, command.Plural(l.replicas, "replica")))
	}
	if len(l.unknown) > 0 {
		lines = append(lines, fmt.Sprintf("It is not known how many snapshots this policy removes (%s).", command.Printable(l.unknown[0])))
	}
	switch {
	case len(lines) == 0:
		return ""
	case now:
		return strings.Join(append(lines, "They are removed at once, and for good."), "\n")
	}
	return strings.Join(append(lines, "They stay for one more day, unless space runs short. Until then, the old policy brings them back."), "\n")
}

// confirmLoss prints a loss of history, and asks for confirmation on a terminal.
func (a *app) confirmLoss(ctx context.Context, l historyLoss, flags keepFlags) error {
	text := l.text(flags.Now)
	if text == "" {
		return nil
	}
	return a.Announce(ctx, flags.Yes, "%s", text)
}

// confirmSpecs is confirmLoss for a request that may change a share's policy. In a dry run it only prints.
func (a *app) confirmSpecs(ctx context.Context, req *tarnv1.SetShareSpecsRequest, flags keepFlags) error {
	_, sets := req.GetExtraSpecs()[extraspec.KeepKey]
	if !sets && !flags.Now && !slices.Contains(slices.Concat(req.GetUnsetKeys(), req.GetResetKeys()), extraspec.KeepKey) {
		return nil
	}
	trial := proto.CloneOf(req)
	trial.DryRun, flags.Yes = true, flags.Yes || req.GetDryRun()
	answer, err := a.api.Shares.SetShareSpecs(ctx, trial)
	if err != nil {
		return err
	}
	switch s := answer.GetShare(); {
	case len(answer.GetChange().GetObstacles()) > 0:
	case s.GetTree() != nil:
		a.printUnaffectedMembers(ctx, s)
	case s.GetMemberName() != "" && !slices.Contains(req.GetResetKeys(), extraspec.KeepKey):
		a.printUnaffectedReplicas(ctx, s)
	}
	var loss historyLoss
	loss.addChange(ctx, a, answer.GetChange(), flags.Now)
	return a.confirmLoss(ctx, loss, flags)
}
