package cli

import (
	"cmp"
	"fmt"
	"io"
	"slices"
	"strings"
	"text/tabwriter"

	"google.golang.org/protobuf/proto"

	"tarn/cmd/tarn/command"
	"tarn/internal/display"
)

// column is one column of a list, or one row in the display of a single record.
type column[T any] struct {
	head string
	cell func(T) string
}

// view defines how records of one kind are printed.
type view[T proto.Message] struct {
	id     func(T) string
	list   []column[T]
	detail []column[T]
	// adapt, if set, changes the rows of detail for one record.
	adapt func(T, []column[T]) []column[T]
}

func (v view[T]) printList(a *app, w io.Writer, items []T) error {
	if a.Quiet {
		for _, item := range items {
			fmt.Fprintln(w, v.id(item))
		}
		return nil
	}
	if a.Output != "table" {
		return a.PrintMachine(w, asMessages(items))
	}
	tw := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
	fmt.Fprintln(tw, strings.Join(heads(v.list), "\t"))
	cols := withShareNames(a, v.list, items)
	for _, item := range items {
		fmt.Fprintln(tw, strings.Join(cells(cols, item), "\t"))
	}
	return tw.Flush()
}

func (v view[T]) printOne(a *app, w io.Writer, item T) error {
	if a.Quiet {
		fmt.Fprintln(w, v.id(item))
		return nil
	}
	if a.Output != "table" {
		return a.PrintMachine(w, item)
	}
	cols := v.detail
	if cols == nil {
		cols = v.list
	}
	if v.adapt != nil {
		cols = v.adapt(item, cols)
	}
	cols = withShareNames(a, cols, []T{item})
	tw := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
	for i, col := range cols {
		// The further lines of a multi-line value get no label.
		for j, line := range strings.Split(command.PrintableLines(col.cell(item)), "\n") {
			label := strings.ToLower(cols[i].head)
			if j > 0 {
				label = ""
			}
			fmt.Fprintf(tw, "%s\t%s\n", label, line)
		}
	}
	return tw.Flush()
}

// withShareNames returns the columns with names in place of the ids in the column of shares.
func withShareNames[T any](a *app, cols []column[T], items []T) []column[T] {
	i := slices.IndexFunc(cols, func(c column[T]) bool { return strings.EqualFold(c.head, "share") })
	if i < 0 || a.api == nil {
		return cols
	}
	var ids []string
	own := cols[i].cell
	for _, item := range items {
		if id, ok := asID(own(item)); ok {
			ids = append(ids, id)
		}
	}
	names, cols := a.shareNames(ids), slices.Clone(cols)
	cols[i].cell = func(item T) string { return cmp.Or(display.Truncated(names[own(item)]), own(item)) }
	return cols
}

// printAnswer prints the record that a call returned, or returns the call's error.
func (v view[T]) printAnswer(a *app, item T, err error) error {
	if err != nil {
		return err
	}
	return v.printOne(a, a.stdout, item)
}

// truncated wraps a cell function and cuts a long result. -o json never truncates.
func truncated[T any](name func(T) string) func(T) string {
	return func(item T) string { return display.Truncated(name(item)) }
}

func heads[T any](cols []column[T]) []string {
	out := make([]string, len(cols))
	for i, c := range cols {
		out[i] = c.head
	}
	return out
}

func cells[T any](cols []column[T], item T) []string {
	out := make([]string, len(cols))
	for i, c := range cols {
		out[i] = command.Printable(c.cell(item))
	}
	return out
}

func asMessages[T proto.Message](items []T) []proto.Message {
	out := make([]proto.Message, len(items))
	for i, item := range items {
		out[i] = item
	}
	return out
}
