package zfs

import (
	"context"
	"errors"
	"path"
	"slices"
	"strings"
	"time"
)

// Concurrent reads of the same properties on one pool share a zfs get. The members of a tree thus cost one process.

const (
	// readLimit bounds the names of a shared read, so that its messages about missing ones fit into stderrLimit.
	readLimit = 12 << 10
	// sharePatience is how long a read waits for the shared command, which may hang on another dataset.
	sharePatience = 5 * time.Second
)

// errAskAlone means that a shared read has no certain answer about a dataset.
var errAskAlone = errors.New("the dataset needs a command of its own")

// readKind is equal for the reads that can share a command.
type readKind struct {
	pool, props string
	below       bool
}

// read returns a list of properties of one dataset, and with below of those under it.
func (h *Host) read(ctx context.Context, name, props string, below bool) ([]record, error) {
	kind := readKind{poolOf(name), props, below}
	if isAlone(ctx) || ctx.Err() != nil {
		return h.readAlone(ctx, kind, name)
	}
	reads := h.readsOf(kind)
	if end, idle := reads.occupy(ctx); idle {
		defer end()
		return h.readAlone(ctx, kind, name)
	}
	waiting, stop := context.WithTimeout(ctx, sharePatience-reads.age())
	defer stop()
	answers, errs, err := reads.do(waiting, name)
	switch {
	case err != nil || errors.Is(errs[0], errAskAlone):
		return h.readAlone(ctx, kind, name)
	case errs[0] != nil:
		return nil, h.poolOrDataset(ctx, name, errs[0])
	}
	return answers[0], nil
}

func (h *Host) readAlone(ctx context.Context, kind readKind, name string) ([]record, error) {
	return h.listRecords(ctx, scope{roots: []string{name}, below: kind.below}, []string{kind.props})
}

func (h *Host) readsOf(kind readKind) *batcher[[]record] {
	run := func(ctx context.Context, names []string) ([][]record, []error) {
		return h.readTogether(ctx, kind, names)
	}
	reads, _ := h.reads.LoadOrStore(kind, &batcher[[]record]{run: run, limit: readLimit, deadline: 2 * h.deadline})
	return reads.(*batcher[[]record])
}

// readTogether runs one command for several reads. A dataset counts as missing only if zfs says so by name.
func (h *Host) readTogether(ctx context.Context, kind readKind, names []string) ([][]record, []error) {
	flags, _, _ := h.targets(ctx, scope{roots: names, below: kind.below}) // the callers have checked the names
	out, said, err := h.outputs(ctx, invocation{op: "get", object: names[0], args: slices.Concat([]string{"get"}, recordFlags, flags, []string{kind.props}, names)})
	records, unparsed := parseRecords(string(out))
	sound := unparsed == nil && (err == nil || errors.Is(err, ErrNotExist) && strings.Count(said, "\n") == strings.Count(said, doesNotExist))
	byName := map[string][]record{}
	for _, r := range records {
		byName[r.name] = append(byName[r.name], r)
		for above := path.Dir(r.name); kind.below && above != "."; above = path.Dir(above) {
			byName[above] = append(byName[above], r)
		}
	}
	answers, errs := make([][]record, len(names)), make([]error, len(names))
	for i, name := range names {
		switch missing := "cannot open '" + name + doesNotExist; {
		case sound && strings.Contains(said, missing):
			errs[i] = classify("get", name, missing, "")
		case sound && len(byName[name]) > 0:
			answers[i] = byName[name]
		default:
			errs[i] = errAskAlone
		}
	}
	return answers, errs
}

const doesNotExist = "': dataset does not exist"

// recordFlags make zfs get print the input of parseRecords.
var recordFlags = []string{"-Hp", "-o", "name,property,value,source"}
