package zfs

import (
	"context"
	"errors"
	"runtime"
	"slices"
	"strings"
	"sync"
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

// poolSets has the sets of one pool that run alone, and those that wait to run together.
type poolSets struct {
	turns   chan struct{}
	waiting batcher[struct{}]
}

func (h *Host) setsOf(pool string) *poolSets {
	fresh := &poolSets{turns: make(chan struct{}, min(kernelAtOnce, setsPerProcessor*runtime.NumCPU()))}
	fresh.waiting.limit, fresh.waiting.deadline = setLimit, 3*h.deadline
	fresh.waiting.run = func(ctx context.Context, requests []string) ([]struct{}, []error) {
		return make([]struct{}, len(requests)), h.setTogether(ctx, requests, cap(fresh.turns))
	}
	sets, _ := h.sets.LoadOrStore(pool, fresh)
	return sets.(*poolSets)
}

// setAtOnce applies name=value options on a version that takes several.
func (h *Host) setAtOnce(ctx context.Context, name string, options []string) error {
	alone := func() error {
		_, err := h.run(ctx, "set", name, slices.Concat([]string{"set"}, mountOptionsLast(options), []string{name})...)
		return err
	}
	if h.build.number < programsSince || slices.ContainsFunc(options, needsOwnSet) || ctx.Err() != nil {
		return alone()
	}
	sets := h.setsOf(poolOf(name))
	select {
	case sets.turns <- struct{}{}:
		defer func() { <-sets.turns }()
		return alone()
	default:
	}
	// A caller that gave up could be overtaken by its own change.
	_, errs, _ := sets.waiting.do(context.WithoutCancel(ctx), strings.Join(append([]string{name}, options...), "\x00"))
	if errs[0] == nil || errors.Is(errs[0], ErrHung) {
		return errs[0]
	}
	return alone() // the failure may be that of another dataset
}

func needsOwnSet(option string) bool {
	name, _, _ := strings.Cut(option, "=")
	return !IsUserProperty(name) && option != readOnlyOn && option != readOnlyOff
}

const (
	readOnlyOn  = PropReadOnly + "=on"
	readOnlyOff = PropReadOnly + "=off"
)

// sharedSet is one request of a batch. After an error it takes no further step.
type sharedSet struct {
	dataset string
	options []string
	err     error
}

// setTogether applies requests of setAtOnce in the order that Set promises, with so many processes at once.
func (h *Host) setTogether(ctx context.Context, requests []string, processes int) (errs []error) {
	var all []*sharedSet
	for _, request := range requests {
		words := strings.Split(request, "\x00")
		all = append(all, &sharedSet{dataset: words[0], options: words[1:]})
	}
	h.setOnEach(ctx, all, readOnlyOn, processes)
	h.setUserProperties(ctx, all)
	h.setOnEach(ctx, all, readOnlyOff, processes)
	for _, s := range all {
		errs = append(errs, s.err)
	}
	return errs
}

// setOnEach sets one native option for the requests that have it.
func (h *Host) setOnEach(ctx context.Context, all []*sharedSet, option string, processes int) {
	due := slices.DeleteFunc(slices.Clone(all), func(s *sharedSet) bool { return s.err != nil || !slices.Contains(s.options, option) })
	var running sync.WaitGroup
	for part := range slices.Chunk(due, min(longestSet, 1+max(0, len(due)-1)/processes)) {
		args := []string{"set", option}
		for _, s := range part {
			args = append(args, s.dataset)
		}
		running.Go(func() { h.runFor(ctx, part, args) })
	}
	running.Wait()
}

func (h *Host) setUserProperties(ctx context.Context, all []*sharedSet) {
	var due []*sharedSet
	args := []string{"program", poolOf(all[0].dataset), "-"}
	for _, s := range all {
		marks := slices.DeleteFunc(slices.Clone(s.options), func(option string) bool { return option == readOnlyOn || option == readOnlyOff })
		if s.err == nil && len(marks) > 0 {
			due, args = append(due, s), append(append(args, s.dataset), marks...)
		}
	}
	if len(due) > 0 {
		h.runFor(ctx, due, args)
	}
}

func (h *Host) runFor(ctx context.Context, some []*sharedSet, args []string) {
	_, err := h.output(ctx, invocation{op: "set", object: some[0].dataset, args: args})
	for _, s := range some {
		s.err = err
	}
}
