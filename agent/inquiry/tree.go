package inquiry

import (
	"cmp"
	"context"
	"errors"
	"slices"

	"tarn/agent/inplace"
	"tarn/agent/inventory"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/zfs"
)

// foreseeTree previews the adoption of a tree, or of the root of its copy.
func (e *Examiner) foreseeTree(ctx context.Context, q *tarnv1.ManageQuestion) (*tarnv1.ManageFinding, error) {
	root, err := e.Storage.Dataset(ctx, q.GetDataset())
	container := q.GetTree().GetContainer() || !q.GetSecondary() && !q.GetBackup() && err == nil && inventory.IsContainer(root) && inventory.KindOf(root) != inplace.Inert
	found := &tarnv1.ManageFinding{Dataset: q.GetDataset(), InPlace: true, Container: true, UsedBytes: root.Used, SizeGib: root.Used>>30 + 1, Path: cmp.Or(q.GetPath(), root.Mountpoint)}
	if found.PoolKey = root.InheritsPoolKey(); !container {
		found, err = e.foreseeDataset(ctx, q)
	} else if err = e.Places.Do(ctx, inplace.CheckTree, inplace.Place{Dataset: q.GetDataset(), Path: found.GetPath(), Tree: "preview"}); err != nil {
		if why, refused := errors.AsType[inplace.Refusal](err); refused {
			found.Obstacle, err = why.Error(), nil
		}
	}
	if err == nil && q.GetSecondary() && q.GetBackup() && found.GetObstacle() == "" && root.Name != "" {
		found.Obstacle, err = e.inheritedKeyIn(ctx, root.Name)
	}
	if err != nil || q.GetSecondary() {
		return found, err
	}
	if found.Tree = new(tarnv1.TreeSurvey); found.GetObstacle() == "" {
		found.Tree, err = e.PreviewTree(ctx, root.Name, container, q)
	}
	return found, err
}

// inheritedKeyIn returns the obstacle of an existing copy in which a dataset inherits its key, or "". After a change of the
// passphrase, a raw stream into its encryption root would leave it unmountable.
func (e *Examiner) inheritedKeyIn(ctx context.Context, root string) (string, error) {
	all, err := e.Storage.Datasets(ctx, root)
	if i := slices.IndexFunc(all, func(d zfs.Dataset) bool { return d.Encrypted && d.EncryptionRoot != d.Name }); i >= 0 {
		return "dataset " + all[i].Name + " inherits the key of " + all[i].EncryptionRoot + ": give it and all others like it keys of their own first (zfs change-key -o keyformat=passphrase)", nil
	}
	return "", err
}
