package cli

import (
	"bytes"
	"cmp"
	"fmt"
	"io"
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

// checkPool refuses a recovery into a pool unless that is of a pool's backup. With look it also refuses a pool of this
// machine that is in use, since it gets the properties of the former root.
func (c *recoverFlags) checkPool(plan *tarnv1.Recovery, look bool) error {
	if c.pool == "" {
		return nil
	}
	for _, s := range plan.GetShares() {
		if source := s.GetRecorded()[s.GetDataset()].GetName(); source == "" || strings.Contains(source, "/") {
			return usage("only the backup of a whole pool can come back as a pool").next("name a dataset, as in --into %s/restored", c.pool)
		}
	}
	listing, _ := runZFS("list", "-H", "-r", "-o", "name", c.pool) // the plan has checked the pool
	for name := range strings.Lines(listing) {
		if top := topBelow(c.pool, strings.TrimSpace(name)); look && top != "" && top != formerRoot && top != "tarn" {
			return fail(exitRefused, "pool %s is not empty: it has %[1]s/%s", c.pool, top).next("name an empty pool, or a dataset, as in --into %s/restored", c.pool)
		}
	}
	return nil
}

// topBelow returns the first component of a dataset's name below root, or "".
func topBelow(root, dataset string) string {
	top, _, _ := strings.Cut(strings.TrimPrefix(dataset+"/", root+"/"), "/")
	return top
}

// asPool returns the zfs commands that move the members from formerRoot up to a pool, and the arrival after them, in which the
// pool has the properties of the former root. Without a pool it changes nothing.
func (all arrival) asPool(pool string) (renames [][]string, moved arrival) {
	if pool == "" {
		return nil, all
	}
	root := pool + "/" + formerRoot
	moved, renamed := arrival{}, map[string]bool{}
	for _, name := range all.names() {
		moved[pool+strings.TrimPrefix(name, root)] = all[name]
		if top := topBelow(root, name); top != "" && !renamed[top] {
			renames, renamed[top] = append(renames, []string{"rename", root + "/" + top, pool + "/" + top}), true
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
