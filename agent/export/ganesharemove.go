package export

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"slices"
)

// Remove removes the export of a mountpoint, and with it the clients' state there. It is not an error
// if there is no export. Concurrent removals are batched, because each one lists all exports and all
// open files of the server.
func (g *Ganesha) Remove(ctx context.Context, mountpoint string) error {
	r := g.removals.add(mountpoint)
	g.mu.Lock()
	defer g.mu.Unlock()
	batch, mountpoints := g.removals.take()
	if len(batch) > 0 {
		err := g.remove(ctx, mountpoints...)
		for _, each := range batch {
			each.done <- err
		}
	}
	err := <-r.done
	if err != nil && !slices.Equal(batch, []*removal{r}) { // another removal in the batch may have caused it
		err = g.remove(ctx, mountpoint)
	}
	if err != nil {
		return fmt.Errorf("remove export %s: %w", mountpoint, err)
	}
	return nil
}

func (g *Ganesha) remove(ctx context.Context, mountpoints ...string) error {
	err := g.where.sever(ctx, mountpoints...)
	if err == nil {
		err = g.table.remove(mountpoints...)
	}
	if err == nil && g.runner != nil {
		err = g.runner.waitClosed(ctx, mountpoints)
	}
	return err
}

// sever removes the exports of mountpoints from the server without updating the table. If a private
// Ganesha is not running, deleting the exports' files is enough.
func (p ganeshaPlace) sever(ctx context.Context, mountpoints ...string) error {
	// Delete the files first, so that a restart cannot bring the exports back.
	var errs []error
	for _, m := range mountpoints {
		err := checkMountpoint(m)
		if err == nil {
			err = os.Remove(p.file(m))
		}
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			errs = append(errs, err)
		}
	}
	if p.Dir != "" && !ganeshaAlive(ganeshaLayout{p.Dir}) {
		return errors.Join(errs...)
	}
	b, err := dialBus(ctx, p.Bus)
	if err != nil {
		return errors.Join(append(errs, err)...)
	}
	defer b.close()
	return errors.Join(append(errs, b.removeAll(ctx, mountpoints))...)
}
