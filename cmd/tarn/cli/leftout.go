package cli

import (
	"context"
	"fmt"
	"io"
	"strings"

	"tarn/cmd/tarn/command"
	"tarn/internal/display"
	"tarn/internal/hostpool"
	tarnv1 "tarn/proto/tarn/v1"
)

// printTreePlan prints the part of the plan of replicate -r that concerns the datasets below the root.
func (a *app) printTreePlan(ctx context.Context, w io.Writer, tree *tarnv1.TreeSurvey, to string) {
	fmt.Fprintf(w, "  its group gets %s; datasets that are created below it later join, too\n", command.Plural(int(tree.GetFoundCount()), "member"))
	if n := int(tree.GetExcludedCount()); n > 0 {
		fmt.Fprintf(w, "  excluded: %s\n", command.Plural(n, "dataset"))
	}
	a.printLeftOut(ctx, w, "  ", tree.GetLeftOut(), to)
	if n := int(tree.GetLeftOutCount()) - len(tree.GetLeftOut()); n > 0 {
		fmt.Fprintf(w, "  not copied: %d more\n", n)
	}
	if n := int(tree.GetContainerCount()); n > 0 {
		fmt.Fprintf(w, "  not copied, since they cannot be mounted and hold next to nothing: %s\n", command.Plural(n, "parent dataset"))
	}
	if n := int(tree.GetCloneCount()); n > 0 {
		fmt.Fprintf(w, "  sent whole: %s, which need %s on the copy\n", command.Plural(n, "clone"), bytesText(tree.GetCloneBytes()))
	}
	if tree.GetFitsBackup() {
		fmt.Fprintf(w, "  with --backup it takes the datasets that are named next, too. But %s\n", backupLimits)
	}
	for _, obstacle := range tree.GetObstacles() {
		fmt.Fprintf(w, "  a problem until it is excluded or corrected: %s\n", command.Printable(obstacle))
	}
}

// anyHost stands in advice for a host that the user has yet to choose.
const anyHost = "HOST"

// printLeftOut names the datasets of a tree that its copy on the host to does not get, with the command that adds each.
func (a *app) printLeftOut(ctx context.Context, w io.Writer, indent string, all []*tarnv1.LeftOutDataset, to string) {
	for _, d := range all {
		include := "`zfs set tarn:exclude=off " + shellWord(d.GetDataset()) + "` adds it"
		why := "is excluded; " + include
		if d.GetShareId() != "" {
			why = a.otherShareText(ctx, d.GetShareId(), to)
		} else if d.GetBelowShare() {
			why = "has no copy at all: it lies below another share, which leaves it out; if that is a tree, " + include
		}
		fmt.Fprintf(w, "%snot copied: %s (%s) %s\n", indent, command.Printable(d.GetDataset()), bytesText(d.GetUsedBytes()), command.Printable(why))
	}
}

// otherShareText says that a dataset belongs to another share. It advises a copy only if that share has none at the place.
func (a *app) otherShareText(ctx context.Context, shareID, to string) string {
	const text = "belongs to another share"
	all, err := a.replicas(ctx, &tarnv1.ListReplicasRequest{ShareId: shareID})
	if err != nil || len(all) == 0 {
		return text
	}
	var copies []string
	for _, r := range all {
		if there := display.Place(r) == hostpool.Host(to); there && (!isActive(r) || r.GetPool() == hostpool.Parse(to).Pool) {
			return text + ", which is on " + display.PlaceAmong(r, all) + " already"
		} else if !isActive(r) {
			copies = append(copies, display.PlaceAmong(r, all))
		}
	}
	if to == anyHost && len(copies) > 0 {
		return text + ", which has its own copy on " + strings.Join(copies, " and ")
	}
	return text + "; `tarn replica create " + shellWord(shareID) + " --to " + to + "` copies that"
}
