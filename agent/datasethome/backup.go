package datasethome

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"path"

	"tarn/agent/naming"
	"tarn/zfs"
)

// The datasets of a backup have no Original. Its source has nothing to get back, and its copy stays inert when it is given
// back, because that may be the copy of a system.

// source is the Home of a dataset that is backed up. It changes nothing but marks.
type source struct{ inPlace }

var (
	errSource = fmt.Errorf("the source of a backup stays as it is: %w", errors.ErrUnsupported)
	errInert  = fmt.Errorf("the copy of a backup is never mounted: %w", errors.ErrUnsupported)
)

func (source) Mount(context.Context, string) error         { return errSource }
func (source) Unmount(context.Context, string, bool) error { return errSource }
func (source) Replay(context.Context) error                { return errSource }
func (source) PutAside(context.Context, string) error      { return errSource }

// Adopt sets naming.MarkSource first, so that no other mark is ever taken for that of a share that moves.
func (h source) Adopt(ctx context.Context, d zfs.Dataset, marks map[string]string, _ bool) error {
	first := map[string]string{naming.MarkSource: path.Base(h.Base)}
	if h.Tree != "" {
		first[naming.MarkTree] = h.Tree
	}
	if err := h.Engine.Set(ctx, d.Name, first); err != nil {
		return fmt.Errorf("mark dataset: %w", err)
	}
	return h.Engine.Set(ctx, d.Name, marks)
}

func (h source) GiveBack(ctx context.Context, d zfs.Dataset, _ string) (zfs.Dataset, error) {
	return h.release(ctx, d)
}

// release is all of GiveBack for the datasets of a backup.
func (c Config) release(ctx context.Context, d zfs.Dataset) (zfs.Dataset, error) {
	if err := c.Engine.Set(ctx, d.Name, map[string]string{naming.MarkReplica: naming.ReleasedPrefix + c.Replica}); err != nil {
		return d, err
	}
	return c.Engine.Dataset(ctx, d.Name)
}

// inert is the Home of a backup's copy, which lives where any other copy would.
type inert struct {
	Home
	c Config
}

func (inert) Mount(context.Context, string) error { return errInert }
func (inert) Replay(context.Context) error        { return errInert }

func (h inert) NewProperties() map[string]string {
	props := map[string]string{naming.MarkInert: on}
	if maps.Copy(props, h.Home.NewProperties()); h.c.Dataset != "" && !h.c.NoPaths {
		props[zfs.PropMountpoint] = none
	}
	return props
}

func (h inert) Adopt(ctx context.Context, d zfs.Dataset, marks map[string]string, _ bool) error {
	if err := h.c.Engine.Set(ctx, d.Name, map[string]string{naming.MarkInert: on}); err != nil {
		return fmt.Errorf("mark dataset: %w", err)
	}
	maps.Copy(marks, h.NewProperties())
	return h.Home.Adopt(ctx, d, Fit(marks, d), false)
}

func (h inert) GiveBack(ctx context.Context, d zfs.Dataset, _ string) (zfs.Dataset, error) {
	return h.c.release(ctx, d)
}

// Fit makes the properties of a copy fit the dataset d, and returns them. A volume gets no device, and none
// of the properties of file systems.
func Fit(props map[string]string, d zfs.Dataset) map[string]string {
	if d.Volume {
		props[zfs.PropVolMode] = none
	}
	return props
}
