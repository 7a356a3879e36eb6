package cli

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"tarn/cmd/tarn/command"
	"tarn/internal/extraspec"
	"tarn/internal/promotion"
	tarnv1 "tarn/proto/tarn/v1"
)

// plan prints the steps of the promotion, and asks for confirmation. It returns the refusal that the promotion would get.
func (c *promoteCmd) plan(ctx context.Context, a *app, s switchover) error {
	preview, err := c.check(ctx, a, s)
	if err != nil {
		return err
	}
	silent := preview.GetOwnerSilent()
	if !c.AttestHostIsDown || c.DryRun { // otherwise the attestation is questioned
		a.warnOfLife(silent.GetSignOfLife())
	}
	old := s.place(s.owner())
	steps := c.plannedSteps(old)
	if c.Force {
		steps = append(c.forcedSteps(old, silent, s.share), a.leftBehind(ctx, old, s)...)
	}
	steps = append(steps, s.consequences()...)
	for _, b := range preview.GetMissingBinds() {
		steps = append(steps, command.Printable(missingBindText(b, s.place(s.to))))
	}
	fmt.Fprintf(a.stderr, "%s:\n  %s\n", s.title(old, silent), strings.Join(steps, "\n  "))
	if c.DryRun {
		return a.PrintPlan(preview)
	}
	return a.Confirm(ctx, c.Yes, "Writes pause during the switch.")
}

// check returns the preview of the promotion, or the refusal that it would get.
func (c *promoteCmd) check(ctx context.Context, a *app, s switchover) (*tarnv1.PromotionPreview, error) {
	req, err := c.request(s.to.GetId())
	if err != nil {
		return nil, err
	}
	if _, err := a.api.Replicas.CheckPromotion(ctx, req); err != nil {
		return nil, err
	}
	preview, err := a.api.Replicas.PreviewPromotion(ctx, &tarnv1.GetRequest{Id: s.to.GetId()})
	obstacle := preview.GetObstacle()
	if c.Force {
		obstacle = preview.GetForcedObstacle()
	}
	// The preview is of a new promotion.
	if op, _ := promotion.Running(s.share.GetFencing()); obstacle != "" && op != c.OpID {
		return nil, fail(exitRefused, "%s", obstacle).next("`tarn replica list %s` shows its copies", shellWord(nameOf(s.share)))
	}
	return preview, err
}

func (s switchover) title(old string, silent *tarnv1.OwnerSilent) string {
	text := command.Printable(nameOf(s.share))
	if s.share.GetTree() != nil {
		text += ", with " + command.Plural(int(s.share.GetMembers()), "member") + ","
	}
	text += " moves from " + old + " to " + s.place(s.to)
	if silent.GetLoss() == nil { // otherwise the lag has grown since the owner was lost
		text += " (" + lagText(s.to) + ")"
	}
	return text
}

// consequences returns the changes that the users of the share notice after the switch.
func (s switchover) consequences() (lines []string) {
	if s.to.GetOffsite().GetLocal() {
		lines = append(lines, "the local copy becomes an ordinary replica, and each replica keeps its own path from now on")
	}
	if s.changesPath() {
		lines = append(lines, "its path changes to the mountpoint of "+command.Printable(datasetOf(s.to)))
	}
	if dir := s.to.GetObserved().GetLackedBarrier(); dir != "" {
		lines = append(lines, "it is NOT SERVED while local accounts on "+s.place(s.to)+" would get in, whom "+command.Printable(dir)+" keeps out today; `tarn status` has the remedy")
	}
	if names := s.to.GetObserved().GetDifferingProperties(); len(names) > 0 {
		lines = append(lines, "the WRONG PEOPLE could use its files, since "+s.place(s.to)+" does not have the share's "+command.SomeOf(names)+
			". So it is NOT SERVED, unless that host still runs tarn 0.9; `tarn status` has the remedy")
	}
	if datasetOf(s.owner()) != "" {
		lines = append(lines, "quotas move with it; what `zfs allow` has given, and settings such as dedup and snapshot_limit, stay on "+s.place(s.owner()))
	}
	var excluded []string
	for _, d := range s.owner().GetObserved().GetLeftOut() {
		if d.GetShareId() == "" && !d.GetBelowShare() {
			excluded = append(excluded, d.GetDataset())
		}
	}
	if len(excluded) > 0 {
		lines = append(lines, "these datasets are not copied, and stay on "+s.place(s.owner())+": "+command.SomeOf(excluded))
		lines = append(lines, "those of them that are mounted inside the tree are unmounted")
	}
	nfsStays := s.share.GetServiceAddress() == nil || extraspec.AddressForPrograms(s.share.GetExtraSpecs())
	if nfsStays && len(s.share.GetExportLocations()) > 0 {
		lines = append(lines, "NFS clients have to mount it from "+s.place(s.to)+" afterwards")
	}
	return lines
}

func missingBindText(b *tarnv1.BindMount, host string) string {
	options := cmp.Or(b.GetOptions(), "bind")
	if !slices.Contains(strings.Split(options, ","), "nofail") {
		options += ",nofail"
	}
	return fmt.Sprintf("the bind mount %s is missing on %s; if programs there need it, make that mountpoint, and add to /etc/fstab: %s %s none %s",
		b.GetPath(), host, fstabWord(b.GetSource()), fstabWord(b.GetPath()), options)
}

func fstabWord(path string) string { return strings.ReplaceAll(path, " ", `\040`) }

// changesPath reports whether the copy of a share in place is mounted elsewhere than the active replica.
func (s switchover) changesPath() bool {
	tree := s.share.GetTree()
	onePath := s.share.GetPath() != "" || tree.GetContainer() && !tree.GetOwnPaths()
	if onePath && !s.to.GetOffsite().GetLocal() {
		return false
	}
	return datasetOf(s.to) != "" && datasetOf(s.to) != datasetOf(s.owner())
}

func (c *promoteCmd) plannedSteps(old string) []string {
	steps := []string{
		old + " stops writing, sends its last changes, and becomes the copy; nothing is lost",
		"programs on " + old + " have to close their files in it",
	}
	if c.AtOnce {
		steps = append(steps, "it stops at once, so writes are refused until the copy has caught up")
	}
	return steps
}

func (c *promoteCmd) forcedSteps(old string, silent *tarnv1.OwnerSilent, s *tarnv1.Share) (steps []string) {
	if silent.GetLoss().GetAfterCleanStop() {
		steps = append(steps, old+" has stopped cleanly, and the copy has all its writes, unless it has served again unheard")
	} else if loss := failoverLoss(silent); loss != "" {
		steps = append(steps, "it loses at most "+loss+", and any writes that "+old+" has taken since its last contact")
	} else {
		steps = append(steps, "the writes that "+old+" cannot send any more are lost")
		if s.GetTree() != nil {
			steps = append(steps, membersText(s, c.Newest))
		}
	}
	if silent == nil && (c.MaxLoss != nil || c.FromSnapshot != "" || len(c.LoseSnapshot) > 0) {
		steps = append(steps, old+" answers, so the copy gets its newest state; limits on the loss apply only if it cannot send")
	}
	steps = append(steps, old+" keeps the lost writes as a divergent copy, if it still has them")
	if c.AttestHostIsDown {
		return append(steps, "it is taken over on your word that "+old+" is off, which the audit log records")
	}
	if silent.GetMissingProof() == tarnv1.MissingProof_MISSING_PROOF_ATTESTATION {
		return append(steps, "it waits until you have made sure that "+old+" is off, and say so with --attest-host-is-down")
	}
	if silent != nil {
		steps = append(steps, "it is taken over "+takeoverTime(silent, false))
	}
	return steps
}

// leftBehind returns a line that names the members of a tree without a copy beside that of the group, if there are any.
func (a *app) leftBehind(ctx context.Context, old string, s switchover) []string {
	if s.share.GetTree() == nil || s.to.GetHost() == "" { // only operators see hosts
		return nil
	}
	all, parts, err := a.replicasOfMembers(ctx, s.share, tarnv1.ReplicaState_REPLICA_STATE_UNSPECIFIED)
	if err != nil {
		return []string{"it is not known whether each member has a copy there: " + command.ErrorText(err)}
	}
	for _, r := range all {
		if r.GetHost() == s.to.GetHost() && r.GetLaunchedAt() != nil {
			delete(parts, r.GetShareId())
		}
	}
	delete(parts, s.share.GetId())
	var names []string
	for _, m := range parts {
		names = append(names, m.GetName())
	}
	if len(names) == 0 {
		return nil
	}
	slices.Sort(names)
	return []string{"these members have no copy there, and all their data stay on " + old + ": " + command.SomeOf(names)}
}

// membersText says from which states the members of a tree go on if its owner cannot send.
func membersText(s *tarnv1.Share, newest bool) string {
	if extraspec.AllowsInstants(s.GetExtraSpecs()) && !newest {
		return "its members then go on from their last instant, if they have one, and later states are kept aside"
	}
	return "each member then goes on from its own newest state"
}
