package cli

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"time"

	"tarn/cmd/tarn/command"
	"tarn/controlplane/client"
	tarnv1 "tarn/proto/tarn/v1"
)

// watchFlags make a command print its list or record repeatedly until it is interrupted.
type watchFlags struct {
	Watch    bool          `short:"w" help:"Print the output again whenever it changes, until interrupted."`
	Interval time.Duration `with:"watch" help:"Polling interval of --watch." default:"1s"`
}

// repeat calls render once, or at every interval with --watch. A changed output replaces the screen on
// a terminal, and is appended elsewhere.
func (a *app) repeat(ctx context.Context, flags watchFlags, render func(context.Context, io.Writer) error) error {
	if !flags.Watch {
		return render(ctx, a.stdout)
	}
	if flags.Interval < 100*time.Millisecond {
		return usage("--interval: %s is below 100ms", flags.Interval)
	}
	tick := time.Tick(flags.Interval)
	var last []byte
	for {
		var page bytes.Buffer
		if err := render(ctx, &page); err != nil {
			return command.EndOfWatch(ctx, err)
		}
		if !bytes.Equal(page.Bytes(), last) {
			a.showPage(page.Bytes(), last != nil)
			last = page.Bytes()
		}
		select {
		case <-ctx.Done():
			return nil
		case <-tick:
		}
	}
}

func (a *app) showPage(page []byte, again bool) {
	switch {
	case command.IsTerminal(a.stdout):
		fmt.Fprint(a.stdout, "\x1b[H\x1b[2J")
	case again:
		fmt.Fprintln(a.stdout)
	}
	a.stdout.Write(page)
}

// watchOne prints the record that get returns for id, repeatedly with --watch.
func (v view[T]) watchOne(ctx context.Context, a *app, flags watchFlags, id string, get func(context.Context, *tarnv1.GetRequest) (T, error)) error {
	return a.repeat(ctx, flags, func(ctx context.Context, w io.Writer) error {
		item, err := get(ctx, &tarnv1.GetRequest{Id: id})
		if err != nil {
			return err
		}
		return v.printOne(a, w, item)
	})
}

// watchList prints the records that fetch returns, repeatedly with --watch.
func (v view[T]) watchList(ctx context.Context, a *app, flags watchFlags, fetch func(context.Context) ([]T, error)) error {
	return a.repeat(ctx, flags, func(ctx context.Context, w io.Writer) error {
		items, err := fetch(ctx)
		if err != nil {
			return err
		}
		return v.printList(a, w, items)
	})
}

// pageFlags are the flags that all paged lists have.
type pageFlags struct {
	Limit int  `help:"Maximum number of records; 0 lists all." default:"0"`
	Stale bool `help:"Let any node answer from its local state, which may be out of date."`
	All   bool `name:"all-projects" aliases:"all-tenants" help:"Include all projects; operators only."`
}

// pageSize returns the limit of each request.
func (f pageFlags) pageSize() int32 {
	const largest = 1000
	if f.Limit > 0 && f.Limit < largest {
		return int32(f.Limit)
	}
	return largest
}

// paged returns a function that fetches the records of a list, up to --limit.
func paged[R client.PageRequest, P interface{ GetNextPageToken() string }, T any](
	flags pageFlags, list func(context.Context, R) (P, error), req R, records func(P) []T,
) func(context.Context) ([]T, error) {
	return func(ctx context.Context) (all []T, _ error) {
		if flags.Limit < 0 {
			return nil, usage("--limit: %d is negative", flags.Limit)
		}
		for page, err := range client.Pages(ctx, list, req) {
			if err != nil {
				return nil, err
			}
			all = append(all, records(page)...)
			if flags.Limit > 0 && len(all) >= flags.Limit {
				return all[:flags.Limit], nil
			}
		}
		return all, nil
	}
}
