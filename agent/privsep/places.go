package privsep

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"

	"tarn/agent/inplace"
	"tarn/zfs"
)

// harmless are the assignments that every new dataset in place needs, because it inherits nothing from
// the base.
var harmless = []string{"setuid=off", "devices=off", "sharenfs=off", "sharesmb=off"}

// inPlace reports whether a dataset is a replica in place.
func (p Policy) inPlace(dataset string) bool {
	_, ok := p.Places.Of(dataset)
	return ok
}

// originals returns the assignments that give an adopted dataset back.
func (p Policy) originals(dataset string) []string {
	if r, ok := p.Places.Of(dataset); ok {
		return r.Original
	}
	r, _ := p.Places.Renamed(dataset)
	return r.Original
}

// checkHarmless requires that a new dataset in place grants no privileges, and is neither shared nor mounted.
func (p Policy) checkHarmless(dataset string, assignments []string) error {
	for _, needed := range append(slices.Clone(harmless), "canmount=noauto") {
		if p.inPlace(dataset) && !slices.Contains(assignments, needed) {
			return fmt.Errorf("dataset %s needs %s", dataset, needed)
		}
	}
	return nil
}

// place handles the verbs that check, claim and release a place.
func (s *Server) place(ctx context.Context, asked call) (a answer, err error) {
	store := s.config.Policy.Places
	if store == nil || !slices.Contains([]int{3, 6, 7, 8}, len(asked.Args)) {
		return a, fmt.Errorf("%w: a place is a replica, a path and a dataset", ErrRefused)
	}
	args := append(slices.Clone(asked.Args), "", "", "", "", "")
	p := inplace.Place{Replica: args[0], Path: args[1], Dataset: args[2], Tree: args[3], Nested: args[4] == "true", Properties: args[6], Kind: inplace.Kind(args[7])}
	if !slices.Contains([]inplace.Kind{"", inplace.Source, inplace.Inert}, p.Kind) {
		return a, fmt.Errorf("%w: no place is of the kind %.40q", ErrRefused, p.Kind)
	}
	switch asked.Verb {
	case verbPlaceCheck:
		err = store.Check(ctx, p)
	case verbPlaceClaim:
		err = store.Claim(ctx, p)
	case verbPlaceDo:
		err = store.Do(ctx, inplace.Op(args[5]), p)
	default:
		err = store.Release(ctx, p.Replica)
	}
	if why, ok := errors.AsType[inplace.Refusal](err); ok {
		if asked.Verb != verbPlaceDo { // tasks mostly wait for each other
			s.log.Warn("place is refused", "dataset", p.Dataset, "path", p.Path, "err", why)
		}
		return answer{Obstacle: why}, nil
	}
	return a, err
}

// screenFor returns the check of the first record of the stream for zfs receive with args. A full stream would create a
// dataset in place with its parent's properties, so those arrive below the base.
func (s *Server) screenFor(ctx context.Context, args []string) func(zfs.StreamHeader) error {
	target := args[len(args)-1]
	dataset, _, _ := zfs.ValidateSnapshot(target) // Policy.Check has accepted it
	return func(h zfs.StreamHeader) error {
		if h.FromGUID == 0 && s.config.Policy.inPlace(dataset) {
			return fmt.Errorf("%w: a full stream into %s, which is not below the base", ErrRefused, dataset)
		}
		if h.FromGUID == 0 && h.Volume && !slices.Contains(args, noDevice) {
			return fmt.Errorf("%w: a volume needs %s", ErrRefused, noDevice)
		}
		return s.checkBase(ctx, target, h.FromGUID)
	}
}

// Check has the helper call inplace.Store.Check.
func (c Client) Check(ctx context.Context, p inplace.Place) error {
	return c.place(ctx, verbPlaceCheck, "", p)
}

// Claim has the helper call inplace.Store.Claim.
func (c Client) Claim(ctx context.Context, p inplace.Place) error {
	return c.place(ctx, verbPlaceClaim, "", p)
}

// Release has the helper call inplace.Store.Release.
func (c Client) Release(ctx context.Context, replica string) error {
	return c.place(ctx, verbPlaceRelease, "", inplace.Place{Replica: replica})
}

// Do has the helper call inplace.Store.Do.
func (c Client) Do(ctx context.Context, op inplace.Op, p inplace.Place) error {
	return c.place(ctx, verbPlaceDo, op, p)
}

func (c Client) place(ctx context.Context, verb string, op inplace.Op, p inplace.Place) error {
	args := []string{p.Replica, p.Path, p.Dataset}
	if p.Tree != "" || op != "" || p.Kind != "" {
		args = append(args, p.Tree, strconv.FormatBool(p.Nested), string(op))
	}
	if p.Properties != "" || p.Kind != "" {
		args = append(args, p.Properties)
	}
	if p.Kind != "" {
		args = append(args, string(p.Kind))
	}
	a, err := c.do(ctx, call{Verb: verb, Args: args})
	if a.Obstacle != "" {
		return a.Obstacle
	}
	return err
}

// changesPlace reports whether a call about a place is a change, and not a check or a routine flush.
func changesPlace(asked call) bool {
	if asked.Verb != verbPlaceDo || len(asked.Args) != 6 {
		return asked.Verb != verbPlaceCheck
	}
	op := inplace.Op(asked.Args[5])
	return op != inplace.Flush && op != inplace.CheckHidden
}
