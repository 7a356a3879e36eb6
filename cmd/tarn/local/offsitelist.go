package local

import (
	"cmp"
	"context"
	"fmt"
	"strings"
	"text/tabwriter"
	"time"

	"tarn/cmd/tarn/command"
)

// OffsiteListCmd is `tarn offsite list`.
type OffsiteListCmd struct {
	Share string `arg:"" optional:"" help:"List each state of the share with this name or id."`
}

// listedCopy is a copy in the output for programs.
type listedCopy struct {
	Share     string      `json:"share"`
	ShareID   string      `json:"share_id"`
	Dataset   string      `json:"dataset"`
	Divergent bool        `json:"divergent"`
	Backup    string      `json:"backup"`
	States    []time.Time `json:"states"`
	// Left is since when home has not updated it.
	Left *time.Time `json:"left,omitempty"`
}

// Run lists the copies, their backups, and the orders that wait.
func (c *OffsiteListCmd) Run(ctx context.Context, a *App) error {
	return onBox(func(b box) error {
		all, err := b.copies(ctx, a, c.Share)
		if err != nil {
			return err
		}
		list := []listedCopy{}
		for _, x := range all {
			row := listedCopy{Share: x.ShareName, ShareID: x.ShareID, Dataset: x.Name, Divergent: x.Divergent, Backup: x.Backup}
			if !x.Left.IsZero() {
				row.Left = &x.Left
			}
			for _, v := range x.States {
				row.States = append(row.States, v.Creation)
			}
			list = append(list, row)
		}
		for _, o := range b.waiting(c.Share) {
			fmt.Fprintln(a.Stderr, b.describe(o))
		}
		if c.Share == "" {
			if err := b.printOffered(ctx, a); err != nil {
				return err
			}
		}
		switch {
		case a.Output != "table":
			return a.PrintMachine(a.Stdout, list)
		case a.Quiet:
			printShareIDs(a, list)
			return nil
		}
		return c.print(a, list)
	})
}

func printShareIDs(a *App, list []listedCopy) {
	seen := map[string]bool{}
	for _, x := range list {
		if !seen[x.ShareID] {
			fmt.Fprintln(a.Stdout, x.ShareID)
		}
		seen[x.ShareID] = true
	}
}

func (c *OffsiteListCmd) print(a *App, list []listedCopy) error {
	w := tabwriter.NewWriter(a.Stdout, 0, 0, 2, ' ', 0)
	if c.Share == "" {
		fmt.Fprintln(w, "SHARE\tID\tPOOL\tSTATES\tOLDEST\tNEWEST\tBACKUP")
	} else {
		fmt.Fprintln(w, "TIME\tPOOL")
	}
	for _, x := range list {
		pool, _, _ := strings.Cut(x.Dataset, "/")
		if x.Divergent {
			pool += " (divergent)"
		} else if x.Left != nil {
			pool += " (not updated)"
		}
		if c.Share == "" {
			oldest, newest := command.LocalTime(x.States[0]), command.LocalTime(x.States[len(x.States)-1])
			fmt.Fprintf(w, "%s\t%s\t%s\t%d\t%s\t%s\t%s\n", command.Printable(x.Share), x.ShareID, pool, len(x.States), oldest, newest, cmp.Or(x.Backup, "-"))
			continue
		}
		for _, at := range x.States {
			fmt.Fprintf(w, "%s\t%s\n", command.LocalTime(at), pool)
		}
	}
	return w.Flush()
}
