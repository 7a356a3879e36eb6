package zfs

import (
	"context"
	"errors"
	"runtime"
	"slices"
	"strings"
	"sync"
	"time"
)

// The members of a tree get their marks and readonly at the same time, and a process for each would keep their clients
// waiting. So the sets that find no free turn share commands: one channel program for all user properties, and a few
// zfs set for readonly, which no channel program can change.

const (
	// setsPerProcessor is how many zfs set can share a transaction group before their starts take longer than that.
	setsPerProcessor = 4
	// longestSet limits the datasets of one zfs set, which takes a transaction group for each.
	longestSet = 8
	// setLimit bounds the arguments of a channel program, in bytes.
	setLimit = 128 << 10
	// programsSince is the first version with zfs.sync.set_prop.
	programsSince = 200
)

// setProgram is the only channel program that the engine runs. Its arguments are datasets, each followed by its
// assignments of user properties.
const setProgram = `
local dataset
for _, word in ipairs((...)["argv"]) do
	local at = string.find(word, "=", 1, true)
	if at == nil then
		dataset = word
	elseif zfs.sync.set_prop(dataset, string.sub(word, 1, at - 1), string.sub(word, at + 1)) ~= 0 then
		error("cannot set " .. word .. " on " .. dataset)
	end
end
`

// poolSets has the sets of one pool. A request is a dataset and its options, joined by NUL bytes.
type poolSets struct {
	// turns has an element for each set that runs alone.
	turns chan struct{}
	// closing and opening divide the requests with readonly=on and off into parts. Each gets the function that applies its part.
	closing, opening batcher[func() error]
	// marking sets the user properties of requests.
	marking batcher[struct{}]
}

func (h *Host) setsOf(pool string) *poolSets {
	s := &poolSets{turns: make(chan struct{}, min(kernelAtOnce, setsPerProcessor*runtime.NumCPU()))}
	s.closing = batcher[func() error]{run: h.divider(s, readOnlyOn), limit: setLimit, deadline: h.deadline, gather: s.awaitTurn}
	s.opening = batcher[func() error]{run: h.divider(s, readOnlyOff), limit: setLimit, deadline: h.deadline, gather: s.awaitTurn}
	s.marking = batcher[struct{}]{run: h.runSetProgram, limit: setLimit, deadline: 2 * h.deadline}
	stored, _ := h.sets.LoadOrStore(pool, s)
	return stored.(*poolSets)
}

// awaitTurn lets requests gather until a set that runs alone has ended.
func (s *poolSets) awaitTurn(time.Duration) {
	select {
	case s.turns <- struct{}{}:
		<-s.turns
	case <-time.After(gatherMost):
	}
}

// setAtOnce applies name=value options on a version that takes several.
func (h *Host) setAtOnce(ctx context.Context, name string, options []string) error {
	if h.build.number >= programsSince && !slices.ContainsFunc(options, needsOwnSet) && ctx.Err() == nil {
		sets := h.setsOf(poolOf(name))
		select {
		case sets.turns <- struct{}{}:
			defer func() { <-sets.turns }()
		default:
			// A caller that gave up could be overtaken by its own change.
			if sets.share(context.WithoutCancel(ctx), name, options) == nil { // a failure may be that of another dataset
				return nil
			}
		}
	}
	_, err := h.run(ctx, "set", name, slices.Concat([]string{"set"}, mountOptionsLast(options), []string{name})...)
	return err
}

func needsOwnSet(option string) bool {
	name, _, _ := strings.Cut(option, "=")
	return !IsUserProperty(name) && option != readOnlyOn && option != readOnlyOff
}

const (
	readOnlyOn  = PropReadOnly + "=on"
	readOnlyOff = PropReadOnly + "=off"
)

func (s *poolSets) share(ctx context.Context, name string, options []string) error {
	request := strings.Join(append([]string{name}, options...), "\x00")
	parts := &s.closing
	if slices.Contains(options, readOnlyOff) {
		parts = &s.opening
	} else if !slices.Contains(options, readOnlyOn) {
		return s.mark(ctx, request)
	}
	apply, _, _ := parts.do(ctx, request) // only the end of ctx would be an error
	return apply[0]()
}

func (s *poolSets) mark(ctx context.Context, requests ...string) error {
	_, errs, _ := s.marking.do(ctx, requests...)
	return errors.Join(errs...)
}

// divider returns the run of a batcher for the requests with one value of readonly. The parts do not wait for each other,
// since the remount of one dataset may hang.
func (h *Host) divider(s *poolSets, option string) func(context.Context, []string) ([]func() error, []error) {
	return func(ctx context.Context, requests []string) (all []func() error, _ []error) {
		for part := range slices.Chunk(requests, min(longestSet, 1+(len(requests)-1)/cap(s.turns))) {
			apply := sync.OnceValue(func() error { return h.setPart(context.WithoutCancel(ctx), s, option, part) })
			all = append(all, slices.Repeat([]func() error{apply}, len(part))...)
		}
		return all, make([]error, len(requests))
	}
}

// setPart applies some requests in the order that Set promises.
func (h *Host) setPart(ctx context.Context, s *poolSets, option string, requests []string) error {
	args := []string{"set", option}
	for _, request := range requests {
		dataset, _, _ := strings.Cut(request, "\x00")
		args = append(args, dataset)
	}
	if option == readOnlyOff {
		if err := s.mark(ctx, requests...); err != nil {
			return err
		}
	}
	if _, err := h.output(ctx, invocation{op: "set", object: args[2], args: args}); err != nil || option == readOnlyOff {
		return err
	}
	return s.mark(ctx, requests...)
}

// runSetProgram sets the user properties of requests, in one transaction group.
func (h *Host) runSetProgram(ctx context.Context, requests []string) (_ []struct{}, errs []error) {
	var words []string
	for _, request := range requests {
		own := slices.DeleteFunc(strings.Split(request, "\x00"), func(word string) bool { return word == readOnlyOn || word == readOnlyOff })
		if len(own) > 1 {
			words = append(words, own...)
		}
	}
	var err error
	if len(words) > 0 {
		_, err = h.output(ctx, invocation{op: "set", object: words[0], args: append([]string{"program", poolOf(words[0]), "-"}, words...)})
	}
	return make([]struct{}, len(requests)), slices.Repeat([]error{err}, len(requests))
}
