package deadman

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"path"
	"strings"
	"sync"
	"time"

	"golang.org/x/sync/singleflight"

	"tarn/agent/binds"
	"tarn/agent/conf"
	"tarn/agent/deadman/wire"
	"tarn/agent/endpoint"
	"tarn/agent/gluster"
	"tarn/agent/hostparts"
	"tarn/agent/inplace"
	"tarn/agent/inventory"
	"tarn/agent/naming"
	"tarn/agent/treediff"
	"tarn/agent/units"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/zfs"
	"tarn/zfs/dirzfs"
)

// Timeouts of the steps of a fence. A failed attempt is retried soon.
const (
	severTimeout = 2 * time.Second
	fenceTimeout = 10 * time.Second
	killTimeout  = time.Minute
)

// fencer has the steps of a fence. They rely only on files and on the kernel, not on the agent.
type fencer struct {
	dir      string
	recorded func(dir, replica string) (dataset string, claimed bool, err error)
	locate   func(ctx context.Context, replica, recorded string) string
	sever    func(ctx context.Context, replica, dataset string) error
	// kill ends the bound programs: an unmount does not end writes to open files. The kill may outlast ctx, but not lapse.
	kill               func(ctx, lapse context.Context, replica string) error
	dataset, newcomers func(wire.Target) error
}

func newFencer(dir string) fencer {
	return fencer{
		dir: dir, recorded: inplace.Recorded, locate: currentName, sever: endpoint.NewSeverer(dir).Sever, dataset: fenceDataset, newcomers: fenceNewcomers,
		kill: lasting(units.OfHost().Kill),
	}
}

// fence makes a dataset inaccessible. grace is the time until another host may serve it, or 0 if that is unknown.
// Clients are cut off first, so that they wait and get no errors. The file system is fenced after half of grace at the
// latest, even if that has failed or hangs. lapse ends when the lease returns.
func (f fencer) fence(lapse context.Context, t wire.Target, grace time.Duration) error {
	if t.Engine == conf.TargetAddress {
		return inTime(func(ctx context.Context) error { return gluster.Sever(ctx, f.dir, t.Dataset) })
	}
	headStart, cancel := context.WithTimeout(context.Background(), min(severTimeout, cmp.Or(grace/2, severTimeout)))
	defer cancel()
	if t.Replica != "" { // only the record allows the fence, so it is awaited
		name, claimed, err := f.recorded(f.dir, t.Replica)
		if err == nil && !claimed {
			return nil // it was not adopted yet, or has been given back
		}
		t.Dataset = cmp.Or(name, t.Dataset)
	}
	var cut error
	done := make(chan struct{})
	go func() {
		defer close(done)
		cut = f.cutOff(lapse, cmp.Or(t.Replica, path.Base(t.Dataset)), t.Dataset)
	}()
	if before := binds.BeforeFence(); before.HasBinds() {
		go f.recordBinds(before, t) // a disk that hangs must not delay the fence
	}
	current, doubt := f.current(headStart, t)
	select {
	case <-done:
	case <-headStart.Done():
	}
	err := f.fenceStorage(current, doubt)
	<-done
	return errors.Join(cut, err)
}

// recordBinds lets the bind mounts that a fence removes come back. If their seals fail, the agent tries again and warns.
func (f fencer) recordBinds(before binds.Fence, t wire.Target) {
	var replicas binds.Replicas
	if replicas.InPlace, _ = inplace.Homes(f.dir); t.Replica == "" {
		replicas.Bases = []string{path.Dir(t.Dataset)}
	}
	_ = before.Record(f.dir, t.Dataset, replicas)
}

// current returns the target under its present name. With doubt, it may be mounted under another one.
func (f fencer) current(ctx context.Context, t wire.Target) (_ wire.Target, doubt bool) {
	if t.Replica == "" || t.Engine != conf.StorageZFS {
		return t, false
	}
	t.Dataset = f.locate(ctx, t.Replica, t.Dataset)
	return t, ctx.Err() != nil && len(zfs.MountedAt(t.Dataset)) == 0
}

// cutOff disconnects the NFS clients of a dataset, and kills its bound programs.
func (f fencer) cutOff(lapse context.Context, replica, dataset string) error {
	return inTime(func(ctx context.Context) error {
		return together(func() error { return f.sever(ctx, replica, dataset) }, func() error { return f.kill(ctx, lapse, replica) })
	})
}

func (f fencer) fenceStorage(t wire.Target, doubt bool) error {
	if t.Dataset == "" {
		return nil // it was destroyed
	}
	steps := []func() error{func() error { return f.dataset(t) }, func() error { return f.newcomers(t) }}
	if doubt {
		steps = append(steps, func() error { return f.fenceIfRenamed(t) })
	}
	return together(steps...)
}

// lasting lets a kill go on after its attempt has timed out, and the next attempt waits for the same one. It takes several
// calls of systemctl, so on a slow host attempts that each began anew would never get as far as the signal. The kill
// ends with the lapse, because the agent then starts the programs again.
func lasting(kill func(ctx context.Context, replica string) error) func(ctx, lapse context.Context, replica string) error {
	var running singleflight.Group
	return func(ctx, lapse context.Context, replica string) error {
		ended := running.DoChan(replica, func() (any, error) {
			ctx, cancel := context.WithTimeout(lapse, killTimeout)
			defer cancel()
			return nil, kill(ctx, replica)
		})
		select {
		case result := <-ended:
			if lapse.Err() != nil {
				return nil
			}
			return result.Err
		case <-ctx.Done():
			return fmt.Errorf("the bound programs are not killed yet: %w", ctx.Err())
		}
	}
}

// inTime runs a step with severTimeout.
func inTime(step func(context.Context) error) error {
	ctx, cancel := context.WithTimeout(context.Background(), severTimeout)
	defer cancel()
	return step(ctx)
}

// together runs steps at once, and returns all their errors.
func together(steps ...func() error) error {
	errs := make([]error, len(steps))
	var all sync.WaitGroup
	for i, step := range steps {
		all.Go(func() { errs[i] = step() })
	}
	all.Wait()
	return errors.Join(errs...)
}

// fenceIfRenamed gives a slow pool more time to tell the name of a replica's dataset, and fences it under a new one.
func (f fencer) fenceIfRenamed(t wire.Target) error {
	ctx, cancel := context.WithTimeout(context.Background(), fenceTimeout)
	defer cancel()
	name := f.locate(ctx, t.Replica, t.Dataset)
	if name != "" && name != t.Dataset {
		t.Dataset = name
		return f.dataset(t)
	}
	if ctx.Err() != nil {
		return fmt.Errorf("find out whether %s was renamed: %w", t.Dataset, ctx.Err())
	}
	return nil
}

// fenceNewcomers fences the datasets below a container that were about to become members. Their mark lets
// them join when the group is served here again.
func fenceNewcomers(t wire.Target) error {
	if t.Container.Root == "" || t.Engine != conf.StorageZFS {
		return nil
	}
	ctx, cancel := context.WithTimeout(context.Background(), fenceTimeout)
	defer cancel()
	pool, _, _ := strings.Cut(t.Dataset, "/")
	storage, err := zfs.New(zfs.Config{Pools: []string{pool}, UserProperties: inventory.UserProperties()})
	if err != nil {
		return err
	}
	defer storage.Close() //nolint:errcheck // its commands have ended
	base := path.Dir(t.Dataset)
	survey, _, err := treediff.Lister{Pool: inventory.New(storage, base)}.Survey(ctx, treediff.Input{
		Root:     t.Container.Root,
		Base:     base,
		Tree:     &tarnv1.Tree{Container: true, Exclude: strings.Split(t.Container.Exclude, "\n")},
		Assigned: func(string) bool { return true },
		Predates: treediff.CreationTimes{}.Before(ctx, storage, t.Container.Since),
	})
	err = hostparts.UnlessMissing(err)
	fenced := map[string]bool{}
	for _, d := range survey.GetFound() {
		if fenced[d.GetName()] = true; !fenced[path.Dir(d.GetName())] { // a fence covers the datasets below it
			name := t.Container.Root + "/" + d.GetName()
			err = errors.Join(err, storage.Set(ctx, name, map[string]string{naming.MarkFenced: "on"}), zfs.Fence(ctx, name))
		}
	}
	return err
}

func fenceDataset(t wire.Target) error {
	switch t.Engine {
	case "":
		return dirzfs.Fence(t.PoolDir, t.Dataset)
	case conf.StorageZFS:
		// A separate timeout, so that a hung NFS server cannot use up the time of this step.
		ctx, cancel := context.WithTimeout(context.Background(), fenceTimeout)
		defer cancel()
		return zfs.Fence(ctx, t.Dataset)
	}
	return fmt.Errorf("this build cannot fence datasets of engine %q: %w", t.Engine, zfs.ErrUnsupported)
}

// currentName returns the name that the dataset of a replica in place has now, or "" if it was destroyed.
// If ZFS does not tell before ctx ends, it returns the recorded name.
func currentName(ctx context.Context, replica, recorded string) string {
	pool, _, _ := strings.Cut(recorded, "/")
	found := make(chan string, 1)
	go func() { // a hung pool blocks only this goroutine
		storage, err := zfs.New(zfs.Config{Pools: []string{pool}, UserProperties: inventory.UserProperties()})
		if err != nil {
			found <- recorded
			return
		}
		defer storage.Close() //nolint:errcheck // it has only read
		found <- inventory.Locate(ctx, storage, replica, recorded)
	}()
	select {
	case name := <-found:
		return name
	case <-ctx.Done():
		return recorded
	}
}
