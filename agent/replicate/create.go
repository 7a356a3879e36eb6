package replicate

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"path"
	"strconv"

	"tarn/agent/datasethome"
	"tarn/agent/inventory"
	"tarn/agent/naming"
	"tarn/agent/properties"
	"tarn/agent/retention"
	"tarn/zfs"
)

func (w *Worker) create(ctx context.Context) error {
	props := restingProps(w.newMarks(inventory.RolePrimary))
	if size := w.s.a.GetSizeGib(); size > 0 && !w.s.a.GetNoQuota() {
		props[zfs.PropRefQuota] = strconv.FormatInt(size*gib, 10)
	}
	maps.Copy(props, w.cfg.Initial)
	secret, err := w.prepareEncryption()
	if err != nil {
		return err
	}
	maps.Copy(props, secret)
	w.s.released = true // a new dataset has no open files
	if err := w.cfg.Engine.Create(ctx, w.l.dataset(), props, true); err != nil {
		return err
	}
	w.s.export = &exportState{} // a new path is not exported
	return nil
}

// cloneLocal creates the share's dataset as a clone of another share's snapshot on the same pool.
func (w *Worker) cloneLocal(ctx context.Context) error {
	src := w.s.a.GetCloneSource()
	from := layout{pool: w.l.pool, base: w.l.base, replica: src.GetSource().GetReplicaId()}.dataset()
	if w.cfg.Assigned != nil {
		from = cmp.Or(w.cfg.Assigned(src.GetSource().GetReplicaId()), from)
	}
	versions, err := w.cfg.Engine.Versions(ctx, from)
	if err != nil {
		return fmt.Errorf("list snapshots of the clone's source: %w", err)
	}
	v, ok := zfs.History(versions).Find(zfs.GUID(src.GetGuid()))
	if !ok {
		return &zfs.Error{Op: "clone", Object: from, Class: zfs.ErrNotExist, Text: "no snapshot of GUID " + zfs.GUID(src.GetGuid()).String()}
	}
	props, clone := restingProps(w.newMarks(inventory.RolePrimary)), func(props map[string]string) error {
		return w.cfg.Engine.Clone(ctx, v.FullName(), w.l.dataset(), props)
	}
	maps.Copy(props, w.home().NewProperties())
	own, err := allProperties(ctx, w.cfg.Engine, from)
	parent, unread := allProperties(ctx, w.cfg.Engine, path.Dir(w.l.dataset()))
	if err = errors.Join(err, unread); err != nil {
		return err
	}
	values, _ := properties.Of(own) // a source in place inherits from other parents
	values = properties.Initial(values, parent)
	maps.Copy(values, properties.Local(own))
	maps.Copy(values, properties.Lacked(own))
	return w.withShareProps(values, props, clone)
}

// installStaging marks a completely received staging dataset and renames it to the replica's name. The
// marks come first, so that a dataset of that name always has them. If it replaces an adopted dataset,
// it inherits that dataset's path and the record for giving it back.
func (w *Worker) installStaging(ctx context.Context) error {
	props := datasethome.Fit(restingProps(w.newMarks(inventory.RoleReplica)), *w.s.f.staging)
	maps.Copy(w.s.withStays(props, *w.s.f.staging), w.s.f.managed())
	maps.Copy(props, w.home().NewProperties())
	set := func(props map[string]string) error { return w.cfg.Engine.Set(ctx, w.l.staging(), props) }
	props[naming.MarkReceived], props[naming.MarkBlocks] = retention.Always.Text(inventory.Boundaries{}), w.s.staged.String()
	var err error
	switch replaced := w.s.f.replaced(); {
	case w.s.a.GetCloneSource() != nil:
		err = w.withOriginProps(ctx, props, set)
	case replaced != "":
		err = w.withLocalProps(ctx, replaced, props, set)
	default:
		err = set(props)
	}
	if err != nil {
		return fmt.Errorf("mark received dataset: %w", err)
	}
	if w.s.a.GetCloneSource() != nil {
		if err := w.renameCloned(ctx); err != nil {
			return err
		}
	}
	if err := w.restoreParents(ctx); err != nil {
		return err
	}
	if err := w.raiseBarrier(ctx); err != nil {
		return err
	}
	w.s.released = true // it was never mounted
	if err := w.home().Install(ctx, w.l.staging()); err != nil || w.s.f.replaced() == "" {
		return err
	}
	return w.succeed(ctx, w.s.f.replaced())
}

// withOriginProps calls run with props plus the properties of the share from whose snapshot this
// share is created. It requests them from that share's host.
func (w *Worker) withOriginProps(ctx context.Context, props map[string]string, run func(props map[string]string) error) error {
	asked, cancel := context.WithTimeout(ctx, comparePatience)
	defer cancel()
	origin, err := w.askProperties(asked, w.request(action{kind: doPullStaging, want: zfs.GUID(w.s.a.GetCloneSource().GetGuid())}))
	if err != nil {
		return err
	}
	base, err := allProperties(ctx, w.cfg.Engine, w.l.root())
	if err != nil {
		return err
	}
	return w.withShareProps(properties.Initial(origin.Values, base), props, run)
}

// renameCloned renames the snapshot from which a new share was created to a replication snapshot. As a
// user's snapshot it belongs to the other share only.
func (w *Worker) renameCloned(ctx context.Context) error {
	versions, err := w.cfg.Engine.Versions(ctx, w.l.staging())
	if err != nil {
		return fmt.Errorf("list received snapshots: %w", err)
	}
	for _, v := range versions {
		name := naming.Replication(w.cfg.ShareID, w.s.a.GetEpoch(), 0, v.Creation)
		if v.Kind == zfs.KindSnapshot && v.GUID == w.s.f.arrived && v.Name != name {
			return w.cfg.Engine.RenameSnapshot(ctx, w.l.staging(), v.Name, name)
		}
	}
	return nil
}
