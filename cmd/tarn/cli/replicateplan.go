package cli

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"slices"
	"strings"

	"connectrpc.com/connect"

	"tarn/cmd/tarn/command"
	"tarn/controlplane/workflow"
	"tarn/internal/extraspec"
	"tarn/internal/hostpool"
	tarnv1 "tarn/proto/tarn/v1"
)

// printWholePlan prints the plan for a dataset that is no share yet.
func (c *replicateCmd) printWholePlan(ctx context.Context, a *app, req *tarnv1.ReplicateDatasetRequest, plan *tarnv1.ReplicatePlan) {
	if c.Backup {
		c.printBackupPlan(ctx, a, req, plan)
	} else {
		c.printPlan(ctx, a, req, plan)
	}
	printPoolKeyPlan(a.stderr, req, plan)
	c.printHistoryPlan(a.stderr, req, plan)
	if other := plan.GetPassedOver(); other != "" {
		fmt.Fprintf(a.stderr, "  %s has a snapshot in common, but may be in use, and stays as it is; `--copy %s` continues it, or says why not\n",
			command.Printable(other), shellWord(other))
	}
	printSpacePlan(a.stderr, plan)
	if _, err := a.shareType(ctx, plan.GetShareType()); connect.CodeOf(err) == connect.CodeNotFound {
		fmt.Fprintf(a.stderr, "  the share type %s is created\n", plan.GetShareType())
	}
	c.printMissedExclusions(a.stderr, plan.GetPreview().GetFinding())
}

func (c *replicateCmd) printPlan(ctx context.Context, a *app, req *tarnv1.ReplicateDatasetRequest, plan *tarnv1.ReplicatePlan) {
	w, p := a.stderr, plan.GetPreview()
	found := p.GetFinding()
	fmt.Fprintf(w, "%s on %s (%s, %s) becomes the share %s, of type %s:\n",
		c.Dataset, req.GetFromHost(), bytesText(workflow.CopiedBytes(found)), command.Plural(int(found.GetSnapshots()), "snapshot"), req.GetName(), plan.GetShareType())
	fmt.Fprintf(w, "  %s\n", adoptionText(found))
	if c.Recursive {
		a.printTreePlan(ctx, w, found.GetTree(), req.GetToHost())
		printInstantPlan(w, plan)
	} else if plan.GetNoQuota() || plan.GetShareType() == workflow.UnlimitedType {
		fmt.Fprintln(w, "  it gets no quota")
	} else {
		fmt.Fprintf(w, "  its size is %d GiB\n", found.GetSizeGib())
		if !found.GetHasQuota() {
			fmt.Fprintln(w, "  that size becomes its quota; without --type, or with a type that has tarn:quota=none, it gets none")
		}
	}
	c.printKeyPlan(w, req, p)
	for _, name := range found.GetSwitchedOff() {
		fmt.Fprintf(w, "  %s is switched off\n", name)
	}
	c.printClients(w, req, plan)
	printOtherWays(w, req, plan)
	if by := found.GetOpenBy(); len(by) > 0 {
		fmt.Fprintf(w, "  nothing of that happens while files are open, as now by %s\n", command.Printable(strings.Join(by, ", ")))
	}
	if by := p.GetCopy().GetOpenBy(); len(by) > 0 {
		fmt.Fprintf(w, "  the existing copy cannot be adopted while its files are open; they are open in %s\n", command.Printable(strings.Join(by, ", ")))
	}
	if names := found.GetSuspendedProperties(); len(names) > 0 {
		fmt.Fprintf(w, "  it loses %s until `tarn share unmanage`\n", strings.Join(names, " and "))
	}
}

// printInstantPlan warns if the members would not be of one instant after a forced failover.
func printInstantPlan(w io.Writer, plan *tarnv1.ReplicatePlan) {
	if !plan.GetOneInstant() {
		fmt.Fprintln(w, "  after a forced failover each member has its own newest state; a database needs --one-instant")
	} else if plan.GetSnapshotsOneByOne() {
		fmt.Fprintln(w, "  this ZFS snapshots the members one by one, so after a forced failover they are only nearly of one instant")
	}
}

// printKeyPlan says how the encrypted datasets are unlocked after a boot, and whether their copies can be served.
func (c *replicateCmd) printKeyPlan(w io.Writer, req *tarnv1.ReplicateDatasetRequest, p *tarnv1.ManagePreview) {
	at, there := p.GetFinding().GetKeyLocation(), p.GetCopy().GetKeyLocation()
	switch {
	case strings.Contains(at, "://"):
		fmt.Fprintf(w, "  it is encrypted, and tarn loads its key from %s\n", command.Printable(at))
	case at != "":
		fmt.Fprintf(w, "  it is encrypted: after each boot its clients wait until you run `zfs load-key %s`\n", shellWord(req.GetDataset()))
	}
	if slices.ContainsFunc(p.GetFinding().GetTree().GetFound(), (*tarnv1.TreeDataset).GetEncrypted) {
		fmt.Fprintln(w, "  its encrypted members keep their keylocation; one with prompt needs `zfs load-key` after each boot")
	} else if at == "" || strings.Contains(there, "://") {
		return
	}
	if c.offsite {
		fmt.Fprintf(w, "  keys are not copied: %s needs none, but a recovery from it does, so keep them elsewhere, too\n", req.GetToHost())
		return
	}
	fmt.Fprintf(w, "  keys are not copied: %s cannot serve an encrypted copy until you load its key there, or set its keylocation\n", req.GetToHost())
}

// adoptionText describes the dataset's name and mount after its adoption.
func adoptionText(found *tarnv1.ManageFinding) string {
	switch {
	case found.GetContainer():
		return "it is a parent dataset, whose own files are not copied"
	case !found.GetInPlace():
		return fmt.Sprintf("it is unmounted, renamed to %s/ID, and mounted at %s; NFS clients have to mount it again",
			found.GetRenamedBelow(), cmp.Or(found.GetMountpoint(), "that name"))
	case found.GetMounted() && cmp.Or(found.GetPath(), found.GetMountpoint()) == found.GetMountpoint():
		return "it keeps its name, and stays mounted at " + command.Printable(found.GetMountpoint()) + " with its files open"
	case found.GetPath() == "":
		return "it keeps its name"
	}
	return "it keeps its name, and gets the mountpoint " + command.Printable(found.GetPath())
}

// continuesCopy reports whether a dataset that the target has already becomes the copy.
func continuesCopy(plan *tarnv1.ReplicatePlan) bool {
	return plan.GetPreview().GetCopy() != nil || len(plan.GetPreview().GetOffers().GetContinued()) > 0
}

func (c *replicateCmd) printHistoryPlan(w io.Writer, req *tarnv1.ReplicateDatasetRequest, plan *tarnv1.ReplicatePlan) {
	policy, to := plan.GetKeep(), req.GetToHost()
	copied := cmp.Or(c.KeepCopy, policy)
	fmt.Fprintf(w, "  it keeps %s\n", policyText(policy))
	printHistoryCosts(w, "its", plan.GetPreview().GetFinding())
	printHistoryCosts(w, "the copy's", plan.GetPreview().GetCopy())
	if n := int(plan.GetPreview().GetFinding().GetUnsentSnapshots()); c.NoHistory {
		fmt.Fprintln(w, "  not copied: the snapshots that exist now; without --no-history they are")
	} else if n > 0 && continuesCopy(plan) {
		fmt.Fprintf(w, "  not copied, unless the copy has them already: %s, which its policy does not keep\n", command.Plural(n, "existing snapshot"))
	} else if n > 0 {
		fmt.Fprintf(w, "  not copied: %s, which the copy's policy does not keep; `--keep-copy %s` copies and keeps every snapshot\n",
			command.Plural(n, "existing snapshot"), extraspec.KeepAll)
	}
	if c.offsite {
		fmt.Fprintf(w, "  its off-site copy on %s keeps %s\n", to, policyText(cmp.Or(c.KeepCopy, extraspec.OffsiteKeepFor(policy))))
		fmt.Fprintln(w, "  that copy may be a day behind, and is never served or promoted; `tarn replica set --help` has its settings")
		if printOffers(w, to, plan.GetPreview().GetOffers()); continuesCopy(plan) {
			fmt.Fprintln(w, "  a dataset that it continues gets no snapshots that are older than its newest")
		}
		return
	}
	if c.KeepCopy != "" {
		fmt.Fprintf(w, "  its copy keeps %s\n", policyText(copied))
	}
	switch {
	case plan.GetPreview().GetFinding().GetContainer():
		fmt.Fprintf(w, "  the members are sent to %s, or only their changes if a dataset there has a snapshot in common\n", to)
		if plan.GetPreview().GetCopy() != nil {
			printReach(w, req)
		}
	case req.GetCopy() != workflow.NoCopy:
		host := hostpool.Host(to)
		fmt.Fprintf(w, "  %s on %s becomes its copy, and is sent only what it lacks\n", req.GetCopy(), host)
		fmt.Fprintln(w, "  it gets no snapshots that are older than its newest; a new copy, with another --into, would")
		printReach(w, req)
	case plan.GetPreview().GetFinding().GetSnapshots() == 0:
		fmt.Fprintf(w, "  all its files are sent to %s\n", to)
	case c.NoHistory || strings.EqualFold(c.KeepCopy, extraspec.KeepNone):
		fmt.Fprintf(w, "  all its files are sent to %s, without the snapshots that it has now\n", to)
	case c.KeepCopy == "":
		fmt.Fprintf(w, "  all its files are sent to %s, with its snapshots\n", to)
	default:
		fmt.Fprintf(w, "  all its files are sent to %s, with those of its snapshots that the policy keeps\n", to)
	}
	if n := int(plan.GetPreview().GetCopy().GetModifiedCount()); n > 0 {
		fmt.Fprintf(w, "  changed on %s since the last snapshot, perhaps only by a mount: %s\n", to, command.Plural(n, "dataset"))
		fmt.Fprintf(w, "  those changes are kept as divergent copies, until `tarn replica divergent purge %s --reason WHY`\n", shellWord(req.GetName()))
	}
	if host := hostpool.Host(to); c.Backup {
		fmt.Fprintf(w, "  the copy %s is never mounted, and its volumes have no devices\n", cmp.Or(req.GetInto(), req.GetCopy()))
		if host == req.GetFromHost() {
			fmt.Fprintf(w, "  it may be away for a day, and protects from the loss of a pool, but not from that of %s unless it is unplugged\n", host)
		}
	} else if host == req.GetFromHost() {
		fmt.Fprintf(w, "  the local copy %s may be away for a day, and is mounted only by a promotion\n", cmp.Or(req.GetInto(), req.GetCopy()))
		fmt.Fprintf(w, "  it protects from the loss of a pool, but not from that of %s unless it is unplugged\n", host)
	} else if c.Recursive {
		fmt.Fprintf(w, "  the copies are below %s, and are mounted only by a promotion\n", cmp.Or(req.GetInto(), req.GetCopy()))
	} else if at := plan.GetPreview().GetFinding().GetPath(); at != "" {
		fmt.Fprintf(w, "  the copy is the dataset %s, and is mounted at %s, too\n", cmp.Or(req.GetInto(), req.GetCopy()), command.Printable(at))
	} else if req.GetInto() != "" {
		fmt.Fprintf(w, "  the copy is the dataset %s\n", req.GetInto())
	}
}

// printHistoryCosts prints the snapshots that a dataset loses by its policy, and the quotas that its history fills.
func printHistoryCosts(w io.Writer, whose string, found *tarnv1.ManageFinding) {
	if n := found.GetExpiringSnapshots(); n > 0 {
		fmt.Fprintf(w, "  %d of %s existing snapshots are removed, since the policy does not keep them\n", n, whose)
	}
	if names := found.GetQuotaDatasets(); len(names) > 0 {
		list := strings.Join(names, ", ")
		if more := int(found.GetQuotaCount()) - len(names); more > 0 {
			list += fmt.Sprintf(" and %d more", more)
		}
		fmt.Fprintf(w, "  %s history counts towards the quota of %s, and is cut when less than a third of that is free\n", whose, list)
		fmt.Fprintln(w, "  a refquota limits only the files: `zfs set refquota=SIZE quota=none DATASET`")
	}
}

// policyText describes a retention policy in words.
func policyText(policy string) string {
	var rules []string
	for rule := range strings.SplitSeq(strings.ReplaceAll(policy, " ", ""), ",") {
		switch age, every, ok := strings.Cut(strings.ToLower(rule), ":"); {
		case !ok:
			return "no history"
		case age == "claim":
		case age == "keep":
			rules = append(rules, "all snapshots named "+rule[len("keep:"):]+"*")
		case every == "all":
			rules = append(rules, "every state for "+age)
		default:
			rules = append(rules, "one per "+every+" for "+age)
		}
	}
	return "the history " + policy + " (" + strings.Join(rules, ", ") + ")"
}

const backupLimits = "a backup is never promoted, reverted or served to clients; `tarn recover` brings it back as new datasets"

func (c *replicateCmd) printBackupPlan(ctx context.Context, a *app, req *tarnv1.ReplicateDatasetRequest, plan *tarnv1.ReplicatePlan) {
	w, found := a.stderr, plan.GetPreview().GetFinding()
	fmt.Fprintf(w, "%s on %s (%s) becomes the backup %s, of type %s:\n",
		c.Dataset, req.GetFromHost(), bytesText(workflow.CopiedBytes(found)), req.GetName(), plan.GetShareType())
	fmt.Fprintln(w, "  it gets snapshots, bookmarks and the properties tarn:*; its mounts and its other properties stay as they are")
	fmt.Fprintf(w, "  %s\n", backupLimits)
	if c.Recursive {
		a.printTreePlan(ctx, w, found.GetTree(), req.GetToHost())
		fmt.Fprintln(w, "  leave out swap, Docker's layers and roots that are rolled back at boot: --exclude PATTERN, or `zfs set tarn:exclude=on DATASET`")
	}
	if found.GetVolumeCount() > 0 {
		fmt.Fprintln(w, "  each snapshot of a thick volume needs the room for its data once more")
	}
	fmt.Fprintln(w, "  Proxmox refuses to roll a guest back while its disks have later snapshots or bookmarks, such as tarn's")
	if !strings.Contains(c.Dataset, "/") {
		fmt.Fprintln(w, "  if GRUB before 2.12 reads this pool itself, back up only the datasets below: a snapshot of the top one keeps it from booting")
	}
	if found.GetEncrypted() || slices.ContainsFunc(found.GetTree().GetFound(), (*tarnv1.TreeDataset).GetEncrypted) {
		fmt.Fprintln(w, "  encrypted datasets are sent as they are stored. Neither host needs a key, but a recovery does: keep them elsewhere, too")
	}
}
