package cli

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"time"

	"tarn/cmd/tarn/command"
	tarnv1 "tarn/proto/tarn/v1"
)

// watchFlags make a command print its list or record repeatedly until it is interrupted.
type watchFlags struct {
	Watch    bool          `short:"w" help:"Print the output again whenever it changes, until interrupted."`
	Interval time.Duration `help:"Polling interval of --watch." default:"1s"`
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

// fetchPage fetches up to limit items, starting at the page token. next is the token of the following
// page, or "" after the last.
type fetchPage[T any] func(ctx context.Context, limit int32, token string) (items []T, next string, err error)

// watchPages fetches all pages and prints them as one list, repeatedly with --watch.
func (v view[T]) watchPages(ctx context.Context, a *app, watch watchFlags, pages pageFlags, fetch fetchPage[T]) error {
	return v.watchList(ctx, a, watch, func(ctx context.Context) ([]T, error) { return collect(ctx, pages, fetch) })
}

func collect[T any](ctx context.Context, flags pageFlags, fetch fetchPage[T]) ([]T, error) {
	if flags.Limit < 0 {
		return nil, usage("--limit: %d is negative", flags.Limit)
	}
	const page = 1000
	var all []T
	for token := ""; ; {
		limit := page
		if flags.Limit > 0 {
			limit = min(page, flags.Limit-len(all))
		}
		items, next, err := fetch(ctx, int32(limit), token)
		if err != nil {
			return nil, err
		}
		all = append(all, items...)
		if next == "" || (flags.Limit > 0 && len(all) >= flags.Limit) {
			return all, nil
		}
		token = next
	}
}
