package adoption

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"tarn/agent/datasethome"
	"tarn/agent/inplace"
	"tarn/agent/inventory"
	"tarn/agent/naming"
	"tarn/agent/retention"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/zfs"
)

// maxForeseen limits the GUIDs in a finding, like those in a request for a stream.
const maxForeseen = 4096

// Host has the parts of an agent that a preview reads.
type Host struct {
	Engine datasethome.Engine
	Places datasethome.Places
	// Base is POOL/BASE. Assigned is the argument of Look.
	Base     string
	Assigned func(replicaID string) string
	// Unprivileged and NoPaths are those of datasethome.Config.
	Unprivileged, NoPaths bool
}

// Foresee is a dry run of an adoption: it describes the dataset and any obstacle.
func (h Host) Foresee(ctx context.Context, q *tarnv1.ManageQuestion) (*tarnv1.ManageFinding, error) {
	name := q.GetDataset()
	if err := zfs.ValidateDataset(name); err != nil {
		return nil, fmt.Errorf("check name: %w", err)
	}
	t := Terms{Base: h.Base, Path: q.GetPath(), SizeGiB: q.GetSizeGib(), Secondary: q.GetSecondary(), Encrypted: q.GetEncrypted(), TakesOrphan: q.GetTakesOrphan()}
	t.InPlace = q.GetCreate() || q.GetInPlace() && !strings.HasPrefix(name, h.Base+"/")
	t.InTree, t.Kind, t.PoolKey = t.InPlace && q.GetTree() != nil, kindOf(q), q.GetPoolKey()
	c, err := Look(ctx, h.Engine, h.Base, name, h.Assigned)
	switch {
	case err != nil:
		return nil, err
	case q.GetCreate() && c != nil:
		return &tarnv1.ManageFinding{Obstacle: fmt.Sprintf("dataset %s exists already, and is not taken as the copy", name)}, nil
	case q.GetCreate():
		return h.foreseePlace(ctx, t, inplace.Place{Dataset: name, Path: t.Path}, &tarnv1.ManageFinding{})
	case c == nil:
		return &tarnv1.ManageFinding{Obstacle: fmt.Sprintf("dataset %s does not exist on this host: name one that does", name)}, nil
	case t.InPlace && !t.Secondary && !h.NoPaths && t.Kind == "":
		t.Path = inventory.PathOf(c.Dataset)
	}
	out, err := h.describe(ctx, t, c)
	if err != nil || !t.InPlace {
		return out, err
	}
	if t.Kind != "" {
		return h.foreseePlace(ctx, t, inplace.Place{Dataset: name}, out)
	}
	return h.foreseePlace(ctx, t, inplace.Place{Dataset: name, Path: PathFor(c.Dataset, t.Path)}, out)
}

func kindOf(q *tarnv1.ManageQuestion) inplace.Kind {
	switch {
	case !q.GetBackup():
		return ""
	case q.GetSecondary():
		return inplace.Inert
	}
	return inplace.Source
}

// foreseePlace adds to out the path of a replica in place, and the reason if p would be refused.
func (h Host) foreseePlace(ctx context.Context, t Terms, p inplace.Place, out *tarnv1.ManageFinding) (*tarnv1.ManageFinding, error) {
	if out.InPlace, out.Path = true, t.Path; out.GetObstacle() != "" {
		return out, nil
	}
	if p.Kind = t.Kind; t.InTree {
		p.Tree = "preview"
	}
	err := h.Places.Check(ctx, p)
	if why, refused := errors.AsType[inplace.Refusal](err); refused {
		out.Obstacle, err = why.Error(), nil
	}
	return out, err
}

func (h Host) describe(ctx context.Context, t Terms, c *Candidate) (*tarnv1.ManageFinding, error) {
	e, name, d := h.Engine, c.Name, c.Dataset
	like, err := datasethome.ReadOriginal(ctx, e, d)
	if err != nil {
		return nil, err
	}
	out := &tarnv1.ManageFinding{
		Obstacle: t.Check(c).Error(), UsedBytes: d.Used, SizeGib: cmp.Or(t.SizeGiB, SizeGiB(&d)), Mounted: d.Mounted, Mountpoint: d.Mountpoint,
		RenamedBelow: h.Base, SwitchedOff: like.Exports(), HasQuota: d.Quota != 0 || d.RefQuota != 0, Encrypted: d.Encrypted,
		PoolKey: d.InheritsPoolKey(),
	}
	asBackup := t
	asBackup.Kind, asBackup.Encrypted = inplace.Source, d.Encrypted
	out.FitsBackup = out.GetObstacle() != "" && t.Kind == "" && !t.Secondary && asBackup.Check(c) == ""
	if d.Encrypted && d.EncryptionRoot == d.Name {
		out.KeyLocation = strings.ToValidUTF8(d.KeyLocation, "?")
	}
	versions, err := e.Versions(ctx, name)
	if err != nil {
		return nil, fmt.Errorf("list snapshots: %w", err)
	}
	if t.Kind != "" {
		out.SwitchedOff = nil
	} else if err := h.addAccess(ctx, t, name, out); err != nil {
		return nil, err
	}
	addSnapshots(out, versions)
	if !t.Secondary {
		addBookmarks(out, versions)
	}
	if t.Secondary && out.GetSnapshots() == 0 && out.GetObstacle() == "" {
		out.Obstacle = Obstaclef("dataset %s has no snapshot: there is nothing to go on from", name).Error()
	}
	return out, nil
}

func addSnapshots(out *tarnv1.ManageFinding, versions zfs.History) {
	for _, g := range versions.GUIDs() {
		if out.Snapshots++; len(out.Guids) < maxForeseen {
			out.Guids = append(out.Guids, uint64(g))
		}
	}
	if n := versions.Newest(); n.GUID != 0 {
		out.NewestSnapshot, out.NewestCreatedAt = n.Name, timestamppb.New(n.Creation)
	}
}

// addBookmarks adds the GUIDs of bookmarks to out. A copy may be based on a snapshot of which only a
// bookmark remains here, as is usual after zrepl.
func addBookmarks(out *tarnv1.ManageFinding, versions zfs.History) {
	for _, v := range slices.Backward(versions) {
		if v.Kind != zfs.KindSnapshot && len(out.Guids) < maxForeseen && !slices.Contains(out.Guids, uint64(v.GUID)) {
			out.Guids = append(out.Guids, uint64(v.GUID))
		}
	}
}

// addAccess adds to out the properties that control access to the files (sharenfs, acltype, setuid
// and devices), including inherited ones.
func (h Host) addAccess(ctx context.Context, t Terms, name string, out *tarnv1.ManageFinding) error {
	e := h.Engine
	shared, err := datasethome.GetKnown(ctx, e, name, zfs.PropShareNFS)
	if v := shared[zfs.PropShareNFS].Value; v != "" && v != "off" && v != "-" && !slices.Contains(out.SwitchedOff, zfs.PropShareNFS) {
		out.SwitchedOff = append(out.SwitchedOff, zfs.PropShareNFS)
	}
	acl, unread := datasethome.GetKnown(ctx, e, name, "acltype")
	if v := acl["acltype"].Value; strings.HasPrefix(v, "posix") {
		out.AclType = v
	}
	rights, hidden := datasethome.GetKnown(ctx, e, name, zfs.PropSetuid, zfs.PropDevices)
	for _, prop := range slices.Sorted(maps.Keys(rights)) {
		if p := rights[prop]; p.Value == "on" && !datasethome.KeepsRight(p, h.Unprivileged, t.InPlace && !t.Secondary) {
			out.SuspendedProperties = append(out.SuspendedProperties, prop)
		}
	}
	return errors.Join(err, unread, hidden)
}

// maxQuotas limits the datasets with a quota that a finding names.
const maxQuotas = 10

// ForeseeHistory adds to found the number of snapshots that the policy of q would remove from the dataset or
// its tree, and the quotas that its history would count towards. copied are the datasets that a copy would get of it.
func ForeseeHistory(ctx context.Context, e inventory.Engine, q *tarnv1.ManageQuestion, copied []string, found *tarnv1.ManageFinding) error {
	root := q.GetDataset()
	pool, _, _ := strings.Cut(root, "/")
	list, err := e.Datasets(ctx, pool)
	versions, unread := e.VersionsBelow(ctx, root)
	if err = errors.Join(err, zfs.Ignore(unread, zfs.ErrNotExist)); err != nil {
		return fmt.Errorf("list snapshots and quotas: %w", err)
	}
	expiring := 0
	for _, d := range list {
		inside := strings.HasPrefix(d.Name+"/", root+"/") && (d.Name == root || !inventory.Excluded(d)) && (!q.GetBackup() || d.Local(naming.MarkReplica) == "")
		if inside && d.Volume && q.GetBackup() {
			found.VolumeCount++
		}
		if inside && (!d.Volume || q.GetBackup()) {
			received := retention.ParsePeriods(d.Local(naming.MarkReceived), inventory.Boundaries{Versions: versions[d.Name]})
			expiring += retention.Expiring(q.GetKeep(), versions[d.Name], received, time.Now())
		}
		if d.Name == root && q.GetBackup() && (root == pool || inventory.IsPoolCopy(d)) {
			found.MemberGuids = sampleGUIDs(versions)
		}
		if inside && q.GetSecondary() && d.Written > 0 && len(versions[d.Name]) > 0 {
			found.ModifiedCount++
		}
		// A single share's own quota becomes its refquota.
		counts := inside && (q.GetTree() != nil || q.GetBackup()) || found.GetInPlace() && strings.HasPrefix(root, d.Name+"/")
		if counts && d.Quota > 0 {
			if found.QuotaCount++; found.GetQuotaCount() <= maxQuotas {
				found.QuotaDatasets = append(found.QuotaDatasets, d.Name)
			}
		}
	}
	found.ExpiringSnapshots = new(int32(expiring))
	for _, name := range copied {
		found.UnsentSnapshots += unsent(q.GetKeepCopy(), versions[name])
	}
	return nil
}

// unsent counts the snapshots that a new copy with a policy would not keep.
func unsent(keep *tarnv1.KeepPolicy, versions zfs.History) int32 {
	kept := retention.Kept(keep, versions, time.Now(), false)
	return int32(len(slices.DeleteFunc(versions.Snapshots(), func(v zfs.Version) bool { return kept[v.GUID] })))
}

// sampleGUIDs returns the lowest GUIDs of a tree's snapshots. Two trees that have many in common have some of those, too.
func sampleGUIDs(tree map[string][]zfs.Version) (all []uint64) {
	for _, versions := range tree {
		for _, v := range versions {
			all = append(all, uint64(v.GUID))
		}
	}
	slices.Sort(all)
	return all[:min(len(all), 1024)]
}
