package cli

import (
	"bytes"
	"cmp"
	"fmt"
	"io"
	"path"
	"strconv"
	"strings"
	"text/tabwriter"

	"tarn/cmd/tarn/command"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/zfs"
)

// formerRoot is the dataset of a pool in which a backup of a whole pool arrives. ZFS cannot receive into the root of a pool
// that has datasets, so the members are renamed afterwards, and the files of the root itself stay here.
const formerRoot = "former-root"

func firstRow(s *tarnv1.RecoveredShare) *tarnv1.RecoveredDataset {
	return cmp.Or(append(s.GetRows(), nil)...)
}

// printRows prints the datasets of a group that come back.
func printRows(w io.Writer, rows []*tarnv1.RecoveredDataset) {
	if len(rows) < 2 {
		return
	}
	table := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
	for _, row := range rows {
		fmt.Fprintf(table, "    %s\t%s\t%s\n", command.Printable(row.GetName()), localText(row.GetState().GetTakenAt()), bytesText(row.GetUsedBytes()))
	}
	_ = table.Flush() // the plan goes to the terminal
}

func runZFS(args ...string) (string, error) {
	cmd, err := zfs.Command("zfs", args)
	if err != nil {
		return "", err
	}
	said, err := cmd.CombinedOutput()
	if err != nil {
		return "", fmt.Errorf("%s", cmp.Or(string(bytes.TrimSpace(said)), err.Error()))
	}
	return string(said), nil
}

// checkArrived compares the datasets of this machine with the rows of the recoveries that this command has begun.
func checkArrived(plan *tarnv1.Recovery) error {
	for _, s := range plan.GetShares() {
		if s.GetObstacle() != "" || s.GetDataset() == "" || len(s.GetRecorded()) == 0 {
			continue // a share is served only when all its members have arrived
		}
		listing, _ := runZFS("get", "-H", "-p", "-r", "-o", "name,value", "guid", s.GetDataset()) // without it, all are missing
		if missing := missingRows(s.GetRows(), listing); len(missing) > 0 {
			return fail(exitFailure, "the recovery of %q has ended without %s", s.GetName(), command.SomeOf(missing)).
				next("its share may have been deleted; `zfs destroy -r %s`, and repeat the command", shellWord(s.GetDataset()))
		}
	}
	return nil
}

// missingRows returns the datasets that lack their state in a listing of names and GUIDs. Without a GUID any state will do.
func missingRows(rows []*tarnv1.RecoveredDataset, listing string) (missing []string) {
	has := map[string]bool{}
	for line := range strings.Lines(listing) {
		name, guid, _ := strings.Cut(strings.TrimSpace(line), "\t")
		if dataset, _, isSnapshot := strings.Cut(name, "@"); isSnapshot {
			has[dataset+" 0"], has[dataset+" "+guid] = true, true
		}
	}
	for _, row := range rows {
		if !has[row.GetDataset()+" "+strconv.FormatUint(row.GetState().GetGuid(), 10)] {
			missing = append(missing, row.GetDataset())
		}
	}
	return missing
}

// checkPool refuses a recovery into a pool that could not end with the former names. here means that root runs the command
// on the receiving host.
func (c *recoverFlags) checkPool(plan *tarnv1.Recovery, here bool) error {
	for _, s := range plan.GetShares() {
		if c.pool != "" && (len(s.GetRecorded()) == 0 || !s.GetGroup()) {
			return usage("only the backup of a tree can come back as a pool").next("name a dataset, as in --into %s/restored", c.pool)
		}
		renames, _ := arrival(s.GetRecorded()).asPool(c.pool)
		for _, args := range renames {
			if _, free := runZFS("list", args[2]); here && free == nil {
				return fail(exitRefused, "%s exists already", args[2]).next("name an empty pool, or a dataset, as in --into %s/restored", c.pool)
			}
		}
	}
	return nil
}

// asPool returns the zfs commands that move the members from formerRoot up to a pool, and the arrival after them, in which the
// pool has the properties of the former root. Without a pool it changes nothing.
func (all arrival) asPool(pool string) (renames [][]string, moved arrival) {
	if pool == "" {
		return nil, all
	}
	root := pool + "/" + formerRoot
	moved = arrival{}
	for _, name := range all.names() {
		now := pool + strings.TrimPrefix(name, root)
		if moved[now] = all[name]; path.Dir(name) == root {
			renames = append(renames, []string{"rename", name, now})
		}
	}
	moved[pool] = &tarnv1.RecordedDataset{Properties: all[root].GetProperties()} // it has not the key of the former root
	return renames, moved
}

// finishBackups prints the commands that make the recovered backups usable. With run, it runs the harmless ones.
func (c *recoverFlags) finishBackups(a *app, host string, plan *tarnv1.Recovery, run bool) error {
	for _, s := range plan.GetShares() {
		if len(s.GetRecorded()) == 0 || s.GetObstacle() != "" && !c.DryRun {
			continue
		}
		renames, all := arrival(s.GetRecorded()).asPool(c.pool)
		unset := append(renames, all.steps(true)...)
		if run {
			for _, args := range renames {
				if _, err := runZFS(args...); err != nil {
					return fail(exitFailure, "the data are in %s, and could not be renamed: %w", s.GetDataset(), err).next("the same command with --dry-run prints the steps")
				}
			}
			unset = all.setHarmless(a.stderr)
		}
		if c.pool != "" {
			fmt.Fprintf(a.stderr, "the files of the former root itself, if it had any, are in the dataset %s, which has no mountpoint\n", s.GetDataset())
		}
		all.printNextSteps(a.stdout, host, unset)
	}
	return nil
}
