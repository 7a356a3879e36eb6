package cli

import (
	"cmp"
	"fmt"
	"io"
	"slices"
	"strings"

	"tarn/cmd/tarn/command"
	"tarn/internal/display"
	"tarn/internal/hostpool"
	tarnv1 "tarn/proto/tarn/v1"
)

// planLine prints one line of a plan. Its arguments may come from other programs' files.
func planLine(w io.Writer, format string, args ...any) {
	fmt.Fprintln(w, "  "+command.Printable(fmt.Sprintf(format, args...)))
}

// printClients says which NFS clients the datasets get, and how that differs from today.
func (c *replicateCmd) printClients(w io.Writer, req *tarnv1.ReplicateDatasetRequest, plan *tarnv1.ReplicatePlan) {
	access, found := plan.GetAccess(), plan.GetPreview().GetFinding()
	exported := len(access.GetEnding())+len(access.GetToRemove()) > 0
	switch {
	case !exported && len(req.GetAccess()) == 0:
		planLine(w, "NFS clients: %s", cmp.Or(strings.Join(req.GetAllow(), ", "), "none, until `tarn access allow` names some"))
		if c.Type == "" {
			planLine(w, "their root becomes nobody; `tarn share set %s --squash none` changes that", shellWord(req.GetName()))
		}
	case found.GetWays() == nil:
		planLine(w, "NFS clients: %s", strings.Join(flagsOf(c.access), " "))
	default:
		c.printAccess(w, plan)
	}
	if exported && len(access.GetChanges())+len(access.GetToRemove()) > 0 {
		c.printWayToKeep(w, plan)
	}
	if hasClients(c.access) {
		printNFS4Root(w, found.GetWays().GetNfs4Root(), cmp.Or(found.GetPath(), found.GetMountpoint()))
		if root := cmp.Or(plan.GetCopyNfs4Root(), plan.GetPreview().GetCopy().GetWays().GetNfs4Root()); root != nil {
			planLine(w, "after a promotion, NFSv4 clients do not find it by its path on %s, unless you %s there", hostpool.Host(req.GetToHost()), removeNFS4Root(root))
		}
	}
}

func hasClients(entries []*tarnv1.ClientAccess) bool {
	return slices.ContainsFunc(entries, func(a *tarnv1.ClientAccess) bool { return len(a.GetAllow())+len(a.GetAllowRo()) > 0 })
}

// printRefusedAccess explains a refusal that is about the access to the datasets. It reports whether it has printed a
// command that keeps today's access.
func (c *replicateCmd) printRefusedAccess(w io.Writer, plan *tarnv1.ReplicatePlan) bool {
	access := plan.GetAccess()
	if len(access.GetEnding())+len(access.GetToRemove()) == 0 {
		return false
	}
	fmt.Fprintf(w, "%s has exports that tarn did not make. With this command:\n", c.Dataset)
	c.printAccess(w, plan)
	c.printWayToKeep(w, plan)
	return len(access.GetKeep()) > 0
}

// printAccess prints the access before and after, for the datasets where that differs.
func (c *replicateCmd) printAccess(w io.Writer, plan *tarnv1.ReplicatePlan) {
	access := plan.GetAccess()
	if len(access.GetChanges()) == 0 {
		planLine(w, "each NFS client keeps the access that it has")
	}
	for _, change := range access.GetChanges() {
		planLine(w, "access to %s:", strings.Join(change.GetDatasets(), ", "))
		planLine(w, "  now:        %s", grantsText(change.GetBefore()))
		planLine(w, "  afterwards: %s", grantsText(change.GetAfter()))
	}
	if c.Recursive {
		planLine(w, "access to the datasets that join later: %s", grantsText(access.GetLater()))
	}
	ending := slices.Concat(access.GetEnding(), access.GetToRemove())
	eachOnce(ending, func(e *tarnv1.ForeignExport) string {
		if len(e.GetOthers()) == 0 {
			return ""
		}
		return fmt.Sprintf("with %s, access also ends to %s; export those by themselves", display.ExportOrigin(e), strings.Join(e.GetOthers(), ", "))
	}, func(text string) { planLine(w, "%s", text) })
	printIgnoredAndEnding(w, ending)
	if len(ending) > 0 {
		planLine(w, "NFS clients have to mount again, by each dataset's own mountpoint; their open files become stale")
	}
}

// printIgnoredAndEnding names the parts of exports that no rule of tarn takes over.
func printIgnoredAndEnding(w io.Writer, exports []*tarnv1.ForeignExport) {
	eachOnce(exports, func(e *tarnv1.ForeignExport) string {
		options := strings.Join(e.GetEndingOptions(), ", ")
		switch {
		case e.GetNotInForce():
			return fmt.Sprintf("not in force, and so left out: %s in %s", display.Grant(e.GetGrant()), display.ExportOrigin(e))
		case options == "":
			return ""
		case slices.Contains(e.GetEndingOptions(), "async"):
			options += "; each write then waits for the disk, which can be far slower"
		}
		return fmt.Sprintf("these options of %s end: %s", display.ExportOrigin(e), options)
	}, func(text string) { planLine(w, "%s", text) })
}

func grantsText(grants []*tarnv1.ClientGrant) string {
	var texts []string
	for _, g := range grants {
		texts = append(texts, display.Grant(g))
	}
	return cmp.Or(strings.Join(texts, ", "), "no client")
}

// eachOnce calls use for each different text of the exports that is not empty.
func eachOnce(exports []*tarnv1.ForeignExport, textOf func(*tarnv1.ForeignExport) string, use func(string)) {
	seen := map[string]bool{"": true}
	for _, e := range exports {
		if text := textOf(e); !seen[text] {
			seen[text] = true
			use(text)
		}
	}
}

// printWayToKeep prints the steps after which each client has the access that it has today.
func (c *replicateCmd) printWayToKeep(w io.Writer, plan *tarnv1.ReplicatePlan) {
	access := plan.GetAccess()
	for _, text := range access.GetUnsupported() {
		planLine(w, "tarn has no equivalent for %s", text)
	}
	steps := stepsToKeep(access, plan.GetPreview().GetFinding().GetWays())
	if len(access.GetKeep()) > 0 {
		planLine(w, "to keep today's access to NFS, on the dataset's host:")
	} else if len(steps) > 0 {
		planLine(w, "to end these exports, on the dataset's host:")
	}
	for i, step := range steps {
		planLine(w, "  %d. %s", i+1, step)
	}
	if len(access.GetKeep()) > 0 {
		planLine(w, "  %d. run:", len(steps)+1)
		fmt.Fprintf(w, "       %s\n", strings.Join(c.commandWith(access.GetKeep()), " \\\n         "))
	}
}

// stepsToKeep returns the changes of the host that precede the command.
func stepsToKeep(access *tarnv1.AccessPlan, ways *tarnv1.Ways) (steps []string) {
	add := func(text string) { steps = append(steps, text) }
	inFile := func(e *tarnv1.ForeignExport) bool { return e.GetOrigin() == tarnv1.ExportOrigin_EXPORT_ORIGIN_FILE }
	root := ways.GetNfs4Root()
	reloads := slices.ContainsFunc(access.GetToRemove(), inFile) || inFile(root)
	if root != nil {
		add(removeNFS4Root(root))
	}
	eachOnce(lastLinesFirst(access.GetToRemove()), func(e *tarnv1.ForeignExport) string {
		if reloads && e.GetOrigin() == tarnv1.ExportOrigin_EXPORT_ORIGIN_TABLE {
			return "" // the reload removes it
		}
		return display.ExportRemedy(e)
	}, add)
	if reloads {
		add(display.ReloadExports)
	}
	for _, m := range ways.GetEarlyMounts() {
		if m.GetStopsBoot() {
			add(fmt.Sprintf("%s (%s), or the host does not boot", display.EarlyMountRemedy(m), m.GetPath()))
		}
	}
	anyPort := func(e *tarnv1.ForeignExport) bool { return e.GetGrant().GetAnyPort() }
	if slices.ContainsFunc(slices.Concat(access.GetEnding(), access.GetToRemove()), anyPort) && !ways.GetAnyPort() {
		add("if clients need `insecure`, write `any_port = true` below [export] in /etc/tarn/agent.toml on each host, and run " +
			"`systemctl restart tarn-agent`; that holds for all shares of a host")
	}
	return steps
}

// lastLinesFirst sorts exports so that the removal of a line does not change the number of the next.
func lastLinesFirst(exports []*tarnv1.ForeignExport) []*tarnv1.ForeignExport {
	return slices.SortedStableFunc(slices.Values(exports), func(a, b *tarnv1.ForeignExport) int { return cmp.Compare(b.GetLine(), a.GetLine()) })
}

func removeNFS4Root(root *tarnv1.ForeignExport) string {
	return fmt.Sprintf("take fsid=0 out of %s (%s), which hides tarn's exports from NFSv4 clients; they then mount all exports by their full paths",
		display.ExportOrigin(root), root.GetPath())
}

// printNFS4Root says how NFSv4 clients reach a share on a host that has an export with fsid=0.
func printNFS4Root(w io.Writer, root *tarnv1.ForeignExport, path string) {
	if below, inside := strings.CutPrefix(path, strings.TrimSuffix(root.GetPath(), "/")+"/"); root != nil && inside {
		planLine(w, "NFSv4 clients mount it as /%s, since %s has fsid=0", below, root.GetPath())
	} else if root != nil {
		planLine(w, "only NFSv3 clients reach it, unless you %s", removeNFS4Root(root))
	}
}

// printOtherWays names the other ways to the files that the adoption bears on.
func printOtherWays(w io.Writer, req *tarnv1.ReplicateDatasetRequest, plan *tarnv1.ReplicatePlan) {
	ways, to := plan.GetPreview().GetFinding().GetWays(), hostpool.Host(req.GetToHost())
	line := func(text string) { planLine(w, "%s", text) }
	eachOnce(plan.GetAccess().GetStaying(), func(e *tarnv1.ForeignExport) string {
		return display.Export(e) + "; that stays, does not move with the share, and is a problem"
	}, line)
	eachOnce(plan.GetPreview().GetCopy().GetWays().GetExports(), func(e *tarnv1.ForeignExport) string {
		return "on " + to + ", " + display.Export(e) + "; with a copy there, that ends or is a problem"
	}, line)
	if dir := ways.GetBarrier(); dir != "" {
		planLine(w, "%s keeps other accounts out, so a copy is mounted only behind such a directory", dir)
		planLine(w, "one that tarn makes on %s belongs to root; `chown` lets its owner in there", to)
	}
	for _, file := range ways.GetUnreadFiles() {
		planLine(w, "exports may be missing here: the agent cannot read %s", file)
	}
	for _, b := range ways.GetBinds() {
		planLine(w, "the bind mount %s of %s goes and comes back with the share; tarn does not make it on other hosts", b.GetPath(), b.GetSource())
	}
	for _, m := range ways.GetEarlyMounts() {
		if m.GetForeign() {
			planLine(w, "%s; tarn does not make that mount, so run `mount %s` whenever the share has been mounted", display.EarlyMount(m),
				shellWord(cmp.Or(m.GetMountpoint(), m.GetPath())))
		}
	}
	if users := ways.GetContainers(); len(users) > 0 {
		planLine(w, "it is mounted in containers or services, by %s", strings.Join(users, ", "))
		planLine(w, "after a boot tarn mounts it later than ZFS would: bind them to the share, or they cannot read it (%s)", programsPage)
	}
	if disks := ways.GetProxmoxDisks(); len(disks) > 0 {
		planLine(w, "Proxmox mounts %s whenever it starts the container, also on a host that has lost the share", command.SomeOf(disks))
		planLine(w, "tarn then closes it again; switch the container's onboot off and bind it to the share (%s), or use --backup", programsPage)
	}
}

const programsPage = "docs/use/programs.md"
