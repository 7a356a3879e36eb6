package treewatch

import (
	"cmp"
	"context"
	"errors"
	"io/fs"
	"maps"
	"net/url"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"
	"unicode/utf8"

	"google.golang.org/protobuf/encoding/prototext"
	"google.golang.org/protobuf/proto"

	"tarn/agent/conf"
	"tarn/agent/hostparts"
	"tarn/agent/inplace"
	"tarn/agent/inventory"
	"tarn/agent/naming"
	"tarn/agent/properties"
	"tarn/internal/mounts"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/zfs"
)

// Containers and excluded datasets are part of a tree, and have no workers. The surveys take care of them.

const (
	// walkEvery is the longest time for which a search for files in a pool's root counts. A search sets access times,
	// which would keep idle disks awake.
	walkEvery = 24 * time.Hour
	// propertiesEvery is the maximum age of a container's properties.
	propertiesEvery = time.Minute
	// maxContainerBytes limits the containers in one survey.
	maxContainerBytes = 64 << 10
)

// walk is the result of a search for files in a dataset that referenced that many bytes.
type walk struct {
	referenced int64
	at         time.Time
	files      bool
}

// walks has the last search of each dataset.
type walks map[zfs.GUID]walk

// hasFiles returns treediff.Input.HasFiles for the pool of a base. It searches a mounted container, and judges others,
// and those that it may not read, by their size.
func (w walks) hasFiles(ctx context.Context, storage hostparts.Storage, base string) func(zfs.Dataset) bool {
	empty := sync.OnceValues(func() (zfs.Dataset, error) { return storage.Dataset(ctx, base) })
	return func(d zfs.Dataset) bool {
		if like, err := empty(); err != nil || !inventory.MayHaveFiles(d, like.Referenced) && !d.Mounted {
			return false
		} else if !d.Mounted {
			return true
		}
		if last := w[d.GUID]; last.referenced != d.Referenced || time.Since(last.at) > walkEvery {
			found, err := findFile(d.Mountpoint)
			w[d.GUID] = walk{d.Referenced, time.Now(), found || err != nil && d.Referenced >= 1<<20}
		}
		return w[d.GUID].files
	}
}

// findFile reports whether a file system has anything but directories.
func findFile(top string) (found bool, err error) {
	table, err := mounts.Read()
	if err != nil {
		return false, err
	}
	unread := filepath.WalkDir(top, func(name string, e fs.DirEntry, failed error) error {
		switch here, ok := table.At(name); {
		case failed != nil:
			err = failed
		case !e.IsDir():
			found = true
			return fs.SkipAll
		case name != top && (ok && here.Dir == name || e.Name() == ".zfs"):
			return fs.SkipDir
		}
		return nil
	})
	return found, cmp.Or(err, unread)
}

// addProperties gives the containers of a survey their replicated properties and their quotas, as far as those fit.
func (t *Trees) addProperties(ctx context.Context, root string, survey *tarnv1.TreeSurvey, containers map[string]zfs.Dataset) {
	all, err := t.poolOf(root).Properties(ctx, propertiesEvery, root)
	if slices.ContainsFunc(survey.GetContainers(), func(c *tarnv1.TreeContainer) bool { return all[path.Join(root, c.GetName())] == nil }) {
		all, err = t.poolOf(root).Properties(ctx, inventory.Fresh, root)
	}
	size := 0
	for i, c := range survey.GetContainers() {
		own := maps.Clone(all[path.Join(root, c.GetName())])
		if err != nil || own == nil {
			survey.Containers = nil // the leader keeps the earlier ones
			return
		}
		maps.DeleteFunc(own, func(_ string, p zfs.Property) bool {
			return p.Source == zfs.SourceDefault || !utf8.ValidString(p.Value)
		})
		c.Properties, _ = properties.Of(own)
		d := containers[path.Join(root, c.GetName())]
		if quotas := properties.ShareQuotas(d, true); len(quotas) > 0 && strings.Contains(d.Name, "/") {
			c.Properties[properties.QuotaMark] = quotas.String()
		}
		if size += proto.Size(c); size > maxContainerBytes {
			survey.Containers = survey.Containers[:i]
			return
		}
	}
}

// furnish gives the placeholders in the copy of a group the mountpoints and properties of the owner's containers,
// whenever those or the copies have changed. It also lifts the quotas of its containers.
func (t *Trees) furnish(ctx context.Context, group *tarnv1.Assignment, all []*tarnv1.Assignment) (err error) {
	root, containers := cmp.Or(group.GetContainer(), group.GetDataset()), group.GetTree().GetContainers()
	if root == "" || len(containers) == 0 {
		return nil
	}
	state := []string{prototext.Format(group.GetTree())}
	for _, as := range all {
		if as.GetGroupReplicaId() == group.GetReplicaId() && (as.GetEstablished() || t.workers.Report(as.GetReplicaId()).GetReady()) {
			state = append(state, as.GetDataset())
		}
	}
	slices.Sort(state)
	now := strings.Join(state, " ")
	if last := t.last[group.GetReplicaId()]; last.state == now && (last.due.IsZero() || time.Now().Before(last.due)) {
		return nil
	}
	for _, c := range containers {
		values := url.Values{}
		for name, value := range c.GetProperties() {
			values.Set(name, value)
		}
		p := inplace.Place{Dataset: path.Join(root, c.GetName()), Path: c.GetMountpoint(), Tree: group.GetGroupId(), Properties: values.Encode()}
		err = errors.Join(err, hostparts.UnlessMissing(t.places.Do(ctx, inplace.Furnish, p)))
		p.Properties = c.GetProperties()[properties.QuotaMark]
		err = errors.Join(err, hostparts.UnlessMissing(t.places.Do(ctx, inplace.LiftQuotas, p)))
	}
	if t.last[group.GetReplicaId()] = (lastSurvey{state: now}); err != nil {
		t.last[group.GetReplicaId()] = lastSurvey{now, time.Now().Add(propertiesEvery)}
	}
	return err
}

// setQuotas sets the quotas that the containers of a served group have recorded while they were part of a copy.
func (t *Trees) setQuotas(ctx context.Context, group *tarnv1.Assignment, containers map[string]zfs.Dataset) (err error) {
	for _, name := range slices.Sorted(maps.Keys(containers)) {
		if properties.Marked(containers[name]) != properties.NoQuotas {
			err = errors.Join(err, hostparts.UnlessMissing(t.places.Do(ctx, inplace.SetQuotas, inplace.Place{Dataset: name, Tree: group.GetGroupId()})))
		}
	}
	return err
}

// tendExcluded has tarn, and not the boot, mount the excluded datasets that lie in members. It unmounts those that ask for it.
func (t *Trees) tendExcluded(ctx context.Context, group *tarnv1.Assignment, excluded []zfs.Dataset) (err error) {
	for _, d := range excluded {
		do := func(op inplace.Op) {
			err = errors.Join(err, hostparts.UnlessMissing(t.places.Do(ctx, op, inplace.Place{Dataset: d.Name, Tree: group.GetGroupId()})))
		}
		switch {
		case d.Local(naming.MarkReplica) != "" || t.layout.Storage != conf.StorageZFS:
		case d.Local(naming.Exclude) == naming.ExcludeAndUnmount:
			do(inplace.UnmountExcluded)
		case d.CanMount == "on" && d.Mounted && t.inMember(d, group):
			do(inplace.Defer)
		}
	}
	return err
}

// spare keeps the volumes below members, and the excluded datasets that are mounted elsewhere, as they are when the
// group leaves this host.
func (t *Trees) spare(ctx context.Context, group *tarnv1.Assignment, uncopied []zfs.Dataset) (err error) {
	for _, d := range uncopied { // parents first
		if d.Local(zfs.PropSpared)+d.Local(naming.MarkPlace) == "" && t.layout.Storage == conf.StorageZFS && !t.inMember(d, group) {
			err = errors.Join(err, hostparts.UnlessMissing(t.places.Do(ctx, inplace.Spare, inplace.Place{Dataset: d.Name, Tree: group.GetGroupId()})))
		}
	}
	return err
}

// inMember reports whether a dataset lies in a member's, and is mounted there.
func (t *Trees) inMember(d zfs.Dataset, group *tarnv1.Assignment) bool {
	return slices.ContainsFunc(t.workers.Assignments(), func(as *tarnv1.Assignment) bool {
		if as.GetGroupId() != group.GetGroupId() || !strings.HasPrefix(d.Name, as.GetDataset()+"/") {
			return false
		}
		dir := t.workers.Report(as.GetReplicaId()).GetMountpoint()
		return dir != "" && strings.HasPrefix(d.Mountpoint, dir+"/")
	})
}
