package replicate

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"tarn/agent/home"
	"tarn/agent/naming"
	"tarn/agent/place"
	"tarn/agent/retention"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/zfs"
)

// maxForeseen limits the GUIDs in a finding, like those in a request for a stream.
const maxForeseen = 4096

// Foresee is a dry run of an adoption: it describes the dataset and any obstacle that a Worker would
// meet, and changes nothing. Of c it uses Engine, Pool, Base, Places, Assigned, Unprivileged and Lacks.
func Foresee(ctx context.Context, c Config, q *tarnv1.ManageQuestion) (*tarnv1.ManageFinding, error) {
	name := q.GetDataset()
	if err := zfs.ValidateDataset(name); err != nil {
		return nil, fmt.Errorf("check name: %w", err)
	}
	s := &state{l: layout{pool: c.Pool, base: c.Base}, a: &tarnv1.Assignment{
		ManagedFrom: name, SizeGib: q.GetSizeGib(), Role: tarnv1.Role_ROLE_ACTIVE, Encrypted: q.GetEncrypted(), TakesOrphan: q.GetTakesOrphan(), Path: q.GetPath(),
	}}
	if q.GetTree() != nil {
		s.a.GroupId = "preview"
	}
	if q.GetCreate() || q.GetInPlace() && !strings.HasPrefix(name, s.l.root()+"/") {
		s.l.place = name
	}
	if q.GetSecondary() {
		s.a.Role = tarnv1.Role_ROLE_SECONDARY
	}
	var err error
	if s.f.former, err = lookFormer(ctx, c.Engine, name); err != nil {
		return nil, err
	}
	switch {
	case q.GetCreate() && s.f.former != nil:
		return &tarnv1.ManageFinding{Obstacle: fmt.Sprintf("dataset %s exists already, and is not taken as the copy", name)}, nil
	case q.GetCreate():
		return foreseePlace(ctx, c, s, &tarnv1.ManageFinding{})
	case s.f.former == nil:
		return &tarnv1.ManageFinding{Obstacle: fmt.Sprintf("dataset %s does not exist on this host: name one that does", name)}, nil
	case s.inPlace() && !q.GetSecondary() && !c.Lacks.MountProperties:
		s.a.Path = PathOf(s.f.former.ds)
	}
	s.f.former.findStray(s.l.root(), c.Assigned)
	out, err := describeFormer(ctx, c, s)
	if err != nil || !s.inPlace() {
		return out, err
	}
	return foreseePlace(ctx, c, s, out)
}

// foreseePlace adds to out the name and path of a replica in place, and the reason if they would be refused.
func foreseePlace(ctx context.Context, c Config, s *state, out *tarnv1.ManageFinding) (*tarnv1.ManageFinding, error) {
	out.InPlace, out.Path = true, s.a.GetPath()
	if out.GetObstacle() != "" {
		return out, nil
	}
	err := c.Places.Check(ctx, place.Place{Dataset: s.l.place, Path: s.wantedPath(), Tree: s.a.GetGroupId()})
	if why, refused := errors.AsType[place.Refusal](err); refused {
		out.Obstacle, err = why.Error(), nil
	}
	return out, err
}

// describeFormer describes the dataset that s would adopt.
func describeFormer(ctx context.Context, c Config, s *state) (*tarnv1.ManageFinding, error) {
	e, name := c.Engine, s.a.GetManagedFrom()
	d := s.f.former.ds
	like, err := home.ReadOriginal(ctx, e, d)
	if err != nil {
		return nil, err
	}
	out := &tarnv1.ManageFinding{
		Obstacle: s.adoptionObstacle().Error(), UsedBytes: d.Used, SizeGib: s.a.GetSizeGib(), Mounted: d.Mounted, Mountpoint: d.Mountpoint,
		RenamedBelow: s.l.root(), SwitchedOff: like.Exports(), HasQuota: d.Quota != 0 || d.RefQuota != 0,
	}
	if d.Encrypted && d.EncryptionRoot == d.Name {
		out.KeyLocation = strings.ToValidUTF8(d.KeyLocation, "?")
	}
	if out.SizeGib == 0 {
		out.SizeGib = foundSize(&d)
	}
	versions, err := e.Versions(ctx, name)
	if err != nil {
		return nil, fmt.Errorf("list snapshots: %w", err)
	}
	if err := addAccess(ctx, c, s, out); err != nil {
		return nil, err
	}
	addSnapshots(out, versions)
	if !s.following() {
		addBookmarks(out, versions)
	}
	if s.following() && out.GetSnapshots() == 0 && out.GetObstacle() == "" {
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
func addAccess(ctx context.Context, c Config, s *state, out *tarnv1.ManageFinding) error {
	e, name := c.Engine, s.a.GetManagedFrom()
	shared, err := home.GetKnown(ctx, e, name, zfs.PropShareNFS)
	if v := shared[zfs.PropShareNFS].Value; v != "" && v != off && v != "-" && !slices.Contains(out.SwitchedOff, zfs.PropShareNFS) {
		out.SwitchedOff = append(out.SwitchedOff, zfs.PropShareNFS)
	}
	acl, unread := home.GetKnown(ctx, e, name, "acltype")
	if v := acl["acltype"].Value; strings.HasPrefix(v, "posix") {
		out.AclType = v
	}
	rights, hidden := home.GetKnown(ctx, e, name, zfs.PropSetuid, zfs.PropDevices)
	for _, prop := range slices.Sorted(maps.Keys(rights)) {
		if p := rights[prop]; p.Value == on && !home.KeepsRight(p, c.Unprivileged, s.inPlace() && !s.following()) {
			out.SuspendedProperties = append(out.SuspendedProperties, prop)
		}
	}
	return errors.Join(err, unread, hidden)
}

// maxQuotas limits the datasets with a quota that a finding names.
const maxQuotas = 10

// ForeseeHistory adds to found the number of snapshots that the policy of q would remove from the dataset or
// its tree, and the quotas that its history would count towards.
func ForeseeHistory(ctx context.Context, e retention.SurveyEngine, q *tarnv1.ManageQuestion, found *tarnv1.ManageFinding) error {
	root := q.GetDataset()
	pool, _, _ := strings.Cut(root, "/")
	list, err := e.Datasets(ctx, pool)
	versions, unread := e.VersionsBelow(ctx, root)
	if err = errors.Join(err, ignore(unread, zfs.ErrNotExist)); err != nil {
		return fmt.Errorf("list snapshots and quotas: %w", err)
	}
	expiring := 0
	for _, d := range list {
		inside := strings.HasPrefix(d.Name+"/", root+"/") && !Excluded(d)
		if inside {
			expiring += retention.Expiring(q.GetKeep(), versions[d.Name], retention.ParsePeriods(d.Local(naming.MarkReceived)), time.Now())
		}
		if inside && q.GetSecondary() && d.Written > 0 && len(versions[d.Name]) > 0 {
			found.ModifiedCount++
		}
		// A single share's own quota becomes its refquota.
		counts := inside && q.GetTree() != nil || found.GetInPlace() && strings.HasPrefix(root, d.Name+"/")
		if counts && d.Quota > 0 {
			if found.QuotaCount++; found.GetQuotaCount() <= maxQuotas {
				found.QuotaDatasets = append(found.QuotaDatasets, d.Name)
			}
		}
	}
	found.ExpiringSnapshots = new(int32(expiring))
	return nil
}
