package privsep

import (
	"context"
	"fmt"
	"strconv"

	"tarn/zfs"
)

// Paths implements zfs.Launcher.
func (c Client) Paths(ctx context.Context, dataset string, objects []uint64) ([]string, error) {
	args := []string{dataset}
	for _, object := range objects {
		args = append(args, strconv.FormatUint(object, 10))
	}
	a, err := c.do(ctx, call{Verb: verbPaths, Args: args})
	return a.Paths, err
}

// paths names files only in a dataset whose plain stream, with all names, the caller could ask for.
func (s *Server) paths(ctx context.Context, args []string) ([]string, error) {
	if len(args) == 0 {
		return nil, fmt.Errorf("%w: no dataset", ErrRefused)
	}
	snapshot := args[0] + "@any"
	if err := s.config.Policy.snapshot(snapshot); err != nil {
		return nil, fmt.Errorf("%w: %w", ErrRefused, err)
	}
	if err := s.checkPlainSend(ctx, snapshot); err != nil {
		return nil, err
	}
	var objects []uint64
	for _, arg := range args[1:] {
		object, err := strconv.ParseUint(arg, 10, 64)
		if err != nil {
			return nil, fmt.Errorf("%w: argument %.40q", ErrRefused, arg)
		}
		objects = append(objects, object)
	}
	return zfs.Paths(ctx, args[0], objects)
}
