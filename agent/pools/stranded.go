package pools

import (
	"context"
	"fmt"
	"path"
	"slices"
	"strings"
	"time"

	"tarn/agent/datasethome"
	"tarn/agent/inventory"
	"tarn/agent/naming"
	"tarn/zfs"
)

// A member is put aside together with its parent, and comes back when that has a successor. If both replicas leave the host
// before, the member is stranded below a divergent copy, where no list shows it and it keeps that from being purged.
// A dataset is also stranded if its replica leaves after it was put aside, and before it was marked as a divergent copy.

// separateStranded makes each stranded dataset a divergent copy of its own, and reports whether there was one. base is the
// pool's base dataset.
func (o *Orphans) separateStranded(ctx context.Context, list []zfs.Dataset, base string) (found bool, err error) {
	dir := path.Join(base, inventory.DivergentDir)
	for _, d := range slices.Backward(list) {
		below, isAside := strings.CutPrefix(d.Name, dir+"/")
		top, name, isNested := strings.Cut(below, "/")
		marks := inventory.MarksOf(d)
		listed := !isNested && marks.Role == inventory.RoleDivergent
		if !isAside || listed || marks.Replica == "" || o.Replicas.Tended(path.Join(base, marks.Replica)) {
			continue
		}
		i := slices.IndexFunc(list, func(parent zfs.Dataset) bool { return parent.Name == path.Join(dir, top) })
		if i < 0 || o.Replicas.Tended(path.Join(base, inventory.MarksOf(list[i]).Replica)) {
			continue
		}
		if err := o.separate(ctx, d, dir, path.Join(list[i].Local(naming.MarkFormer), name)); err != nil {
			return found, fmt.Errorf("make %s a divergent copy: %w", d.Name, err)
		}
		found = true
	}
	return found, nil
}

// separate moves d into dir. former is the name that it had in its tree. The marks come first, so that a repeat finds it.
func (o *Orphans) separate(ctx context.Context, d zfs.Dataset, dir, former string) error {
	err := o.Storage.Set(ctx, d.Name, datasethome.Fit(map[string]string{
		naming.MarkRole: inventory.RoleDivergent, naming.MarkOp: inventory.NoOp, naming.MarkSince: time.Now().UTC().Format(time.RFC3339),
		naming.MarkFormer: former, naming.MarkBase: "0",
	}, d))
	if err != nil || path.Dir(d.Name) == dir {
		return err
	}
	return o.Storage.Rename(ctx, d.Name, fmt.Sprintf("%s/%s-%s", dir, inventory.MarksOf(d).Replica, d.GUID))
}
