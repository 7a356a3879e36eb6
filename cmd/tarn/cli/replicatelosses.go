package cli

import (
	"cmp"
	"fmt"
	"io"
	"strings"

	"tarn/cmd/tarn/command"
	"tarn/internal/extraspec"
	tarnv1 "tarn/proto/tarn/v1"
)

// printThinned says which snapshots of people and of other tools the copy does not keep, and how to keep them.
func (c *replicateCmd) printThinned(w io.Writer, plan *tarnv1.ReplicatePlan) {
	flag, policy := "--keep-copy", c.KeepCopy
	if c.offsite {
		policy = cmp.Or(policy, extraspec.OffsiteKeepFor(plan.GetKeep()))
	} else if policy == "" {
		flag, policy = "--keep", plan.GetKeep()
	}
	if !extraspec.Shorter(extraspec.KeepAll, policy) {
		return
	}
	fmt.Fprintln(w, "  the copy thins snapshots that are made by hand or by other tools, unless a rule keep:PREFIX of its policy names them")
	found := plan.GetPreview().GetFinding()
	if len(found.GetThinnedSeries()) == 0 || c.NoHistory {
		return
	}
	except := ""
	if continuesCopy(plan) {
		except = ", unless it has them already"
	}
	fmt.Fprintf(w, "  so it does not keep these for good%s: %s\n", except, seriesText(found))
	first := found.GetThinnedSeries()[0]
	if longer := policy + "," + extraspec.PrefixRule(first.GetPrefix()); extraspec.CheckTypedKeep(longer) == nil {
		fmt.Fprintf(w, "  `%s %s` keeps %s\n", flag, shellWord(longer), seriesName(first))
	}
}

func seriesName(s *tarnv1.SnapshotSeries) string {
	if s.GetWholeName() {
		return "@" + command.Printable(s.GetPrefix())
	}
	return "@" + command.Printable(s.GetPrefix()) + "*"
}

func seriesText(found *tarnv1.ManageFinding) string {
	var names []string
	for _, s := range found.GetThinnedSeries() {
		name := seriesName(s)
		if s.GetSnapshots() > 1 {
			name += " (" + command.Plural(int(s.GetSnapshots()), "snapshot") + ")"
		}
		names = append(names, name)
	}
	if more := int(found.GetThinnedSeriesCount()) - len(names); more > 0 {
		names = append(names, fmt.Sprintf("and %d more series", more))
	}
	return strings.Join(names, ", ")
}

// printMissedExclusions warns of the datasets that are copied although the user may think that they are not.
func (c *replicateCmd) printMissedExclusions(w io.Writer, found *tarnv1.ManageFinding) {
	for _, pattern := range found.GetUnmatchedExclusions() {
		fmt.Fprintf(w, "warning: --exclude %s matches no dataset. It is no regular expression, as syncoid's is: * stands for any text without /\n",
			shellWord(command.Printable(c.Dataset+"/"+pattern)))
	}
	for _, skip := range found.GetSyncoidSkips() {
		name, value, remedy := command.Printable(skip.GetDataset()), cmp.Or(strings.Join(skip.GetExceptOn(), ","), "false"), ""
		if skip.GetDataset() != c.Dataset {
			remedy = "; `zfs set tarn:exclude=on " + shellWord(name) + "` leaves it out, with the datasets below it"
		}
		fmt.Fprintf(w, "warning: %s is copied, although it has syncoid:sync=%s%s\n", name, command.Printable(value), remedy)
	}
	if more := int(found.GetSyncoidSkipCount()) - len(found.GetSyncoidSkips()); more > 0 {
		fmt.Fprintf(w, "warning: so are %d more; `zfs get -r syncoid:sync %s` lists them\n", more, shellWord(c.Dataset))
	}
}
