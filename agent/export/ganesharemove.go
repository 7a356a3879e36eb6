package export

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"slices"
)

// Remove takes a mountpoint away from every client, and with it the state that
// they have in it. One that is not exported is no error. Removals that wait for each other are
// done together, because each reads all exports and all open files of the server.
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
	if err != nil && !slices.Equal(batch, []*removal{r}) { // the fault may be another's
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
		err = g.runner.letGo(ctx, mountpoints)
	}
	return err
}

// sever is Remove without the table, of several at a time. A Ganesha of the agent's that
// does not run serves nobody.
func (p ganeshaPlace) sever(ctx context.Context, mountpoints ...string) error {
	// First the files, so that no start brings the exports back.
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
