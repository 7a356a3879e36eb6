package replicate

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"path"
	"slices"
	"strings"

	"google.golang.org/protobuf/types/known/timestamppb"

	tarnv1 "tarn/proto/tarn/v1"
	"tarn/zfs"
)

// maxForeseen limits the GUIDs in a finding, like those in a request for a stream.
const maxForeseen = 4096

// Foresee is a dry run of an adoption: it describes the dataset and any obstacle that a Worker would
// meet, and changes nothing. root is the parent of all replicas of the pool. unprivileged means that
// the agent uses the root helper, which turns setuid and devices off on every adopted dataset.
func Foresee(ctx context.Context, e Engine, root string, unprivileged bool, q *tarnv1.ManageQuestion) (*tarnv1.ManageFinding, error) {
	name := q.GetDataset()
	if err := zfs.ValidateDataset(name); err != nil {
		return nil, fmt.Errorf("check name: %w", err)
	}
	pool, base, _ := strings.Cut(root, "/")
	s := &state{a: &tarnv1.Assignment{ManagedFrom: name, SizeGib: q.GetSizeGib(), Role: tarnv1.Role_ROLE_ACTIVE, Encrypted: q.GetEncrypted(), TakesOrphan: q.GetTakesOrphan()}, l: layout{pool: pool, base: base}}
	if q.GetSecondary() {
		s.a.Role = tarnv1.Role_ROLE_SECONDARY
	}
	var err error
	if s.f.former, err = lookFormer(ctx, e, name); err != nil {
		return nil, err
	}
	if s.f.former == nil {
		return &tarnv1.ManageFinding{Obstacle: fmt.Sprintf("dataset %s does not exist on this host: name one that does", name)}, nil
	}
	d := s.f.former.ds
	like, err := readFormerState(ctx, e, d)
	if err != nil {
		return nil, err
	}
	out := &tarnv1.ManageFinding{
		Obstacle: s.adoptionObstacle().Error(), UsedBytes: d.Used, SizeGib: q.GetSizeGib(), Mounted: d.Mounted, Mountpoint: d.Mountpoint,
		RenamedBelow: path.Join(pool, base), SwitchedOff: like.exports(), HasQuota: d.Quota != 0 || d.RefQuota != 0,
	}
	if out.SizeGib == 0 {
		out.SizeGib = foundSize(&d)
	}
	versions, err := e.Versions(ctx, name)
	if err != nil {
		return nil, fmt.Errorf("list snapshots: %w", err)
	}
	if err := addAccess(ctx, e, name, unprivileged, out); err != nil {
		return nil, err
	}
	addSnapshots(out, versions)
	if !q.GetSecondary() {
		addBookmarks(out, versions)
	}
	if q.GetSecondary() && out.GetSnapshots() == 0 && out.GetObstacle() == "" {
		out.Obstacle = unfitf("dataset %s has no snapshot: there is nothing to go on from", name).Error()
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
func addAccess(ctx context.Context, e Properties, name string, unprivileged bool, out *tarnv1.ManageFinding) error {
	shared, err := getKnown(ctx, e, name, propShareNFS)
	if v := shared[propShareNFS].Value; v != "" && v != off && v != "-" && !slices.Contains(out.SwitchedOff, propShareNFS) {
		out.SwitchedOff = append(out.SwitchedOff, propShareNFS)
	}
	acl, unread := getKnown(ctx, e, name, "acltype")
	if v := acl["acltype"].Value; strings.HasPrefix(v, "posix") {
		out.AclType = v
	}
	rights, hidden := getKnown(ctx, e, name, zfs.PropSetuid, zfs.PropDevices)
	for _, prop := range slices.Sorted(maps.Keys(rights)) {
		if p := rights[prop]; p.Value == on && (unprivileged || p.Source != zfs.SourceLocal) {
			out.SuspendedProperties = append(out.SuspendedProperties, prop)
		}
	}
	return errors.Join(err, unread, hidden)
}
