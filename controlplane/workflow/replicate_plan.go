package workflow

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"path"
	"slices"
	"strings"

	"connectrpc.com/connect"
	"google.golang.org/protobuf/proto"

	"tarn/controlplane/client"
	"tarn/internal/cause"
	"tarn/internal/extraspec"
	"tarn/internal/release"
	tarnv1 "tarn/proto/tarn/v1"
)

// plan chooses the share's type, the existing copy and the copy's pool. It returns any obstacle as an
// error.
func (r *replication) plan(ctx context.Context) (*tarnv1.ReplicatePlan, error) {
	if err := cmp.Or(CheckStorage(r.from), CheckStorage(r.to)); err != nil {
		return nil, err
	}
	r.inPlace = true // until the preview says otherwise
	plan, err := r.planWith(ctx, "")
	if errors.Is(err, errOwnKey) {
		return r.planWith(ctx, encryptedSuffix)
	}
	if errors.Is(err, errPoolKey) {
		return r.planWith(ctx, poolKeySuffix)
	}
	return plan, err
}

// These errors mean that the dataset needs one of the encrypted types.
var (
	errOwnKey  = errors.New("the dataset has a key of its own")
	errPoolKey = errors.New("the dataset inherits the key of its pool")
)

// checkKey returns nil if the dataset fits a type without encryption. A container does so unless both pools have keys
// and its members need them.
func (r *replication) checkKey(found *tarnv1.ManageFinding) error {
	switch {
	case found.GetKeyLocation() != "" || r.req.GetBackup() && found.GetEncrypted():
		return errOwnKey
	case !found.GetPoolKey(), found.GetContainer() && found.GetTree().GetFoundCount() > 0 && !found.GetTree().GetPoolKey():
		return nil
	}
	source, _, _ := strings.Cut(r.req.GetDataset(), "/")
	unfit := cmp.Or(r.checkPoolKey(r.from, source), r.checkPoolKey(r.to, r.pool))
	if unfit != nil && found.GetContainer() {
		return nil
	}
	return cmp.Or(unfit, errPoolKey)
}

// checkPoolKey refuses a pool that cannot have a replica with tarn:pool_encryption. Without a name, any pool will do.
func (r *replication) checkPoolKey(h *tarnv1.Host, pool string) error {
	if extraspec.PoolCan(h, pool, extraspec.PoolEncryptionKey) {
		return nil
	}
	if err := CheckStorage(h); err != nil {
		return err
	}
	place, needs := strings.TrimSuffix(h.GetName()+"#"+pool, "#"), "a pool that is encrypted at its top"
	if extraspec.PoolCan(h, pool, extraspec.EncryptsCapability) {
		needs = "OpenZFS 2.2.8, 2.3.3 or later (not the development builds 2.2.99 and 2.3.99), and a key at the top of its pool"
	}
	return refused(cause.Unsupported, "%s inherits the key of its pool, so %s needs %s", r.req.GetDataset(), place, needs).
		next("name another pool. A dataset that is no share yet can go to any pool with --backup, and is then never promoted")
}

// planWith is plan for the default types whose names end in suffix.
func (r *replication) planWith(ctx context.Context, suffix string) (*tarnv1.ReplicatePlan, error) {
	plan := &tarnv1.ReplicatePlan{ShareType: cmp.Or(r.req.GetShareType(), TypeFor(r.req.GetBackup(), r.tree != nil, true, false)+suffix)}
	t, err := r.api.ShareTypes.GetShareType(ctx, &tarnv1.GetRequest{Id: plan.GetShareType()})
	if err == nil && extraspec.IsBackup(t.GetExtraSpecs()) != r.req.GetBackup() {
		return nil, refused(cause.Conflict, "--backup and the spec %s of share type %s do not agree", extraspec.BackupKey, t.GetName()).next("name a type that fits with --type")
	}
	counted := r.policy(t.GetExtraSpecs())
	r.specs = r.ownSpecs(t.GetExtraSpecs())
	ask := &tarnv1.ManageSharePreviewRequest{Share: r.manageRequest(plan.GetShareType()), MaxWait: r.req.GetMaxWait(), KeepCopy: r.req.GetKeepCopy()}
	if r.to.GetOffsite() {
		ask.OffersHost = r.target()
	}
	if ask.Offsite = r.req.GetBackup() && r.to.GetOffsite(); r.req.GetShareType() == "" && connect.CodeOf(err) == connect.CodeNotFound {
		ask.TypeSpecs = typeSpecs(plan.GetShareType())
	}
	if r.from == r.to && r.req.GetCopy()+r.req.GetInto() == "" {
		r.findLocalCopy(ctx, ask)
	}
	plan.PassedOver = r.passedOver
	r.findInto(ctx, ask)
	plan.Preview, err = r.preview(ctx, ask)
	if other := r.checkKey(plan.GetPreview().GetFinding()); other != nil && r.req.GetShareType()+suffix == "" {
		return nil, other
	}
	if err := r.obstacle(plan.GetPreview(), err); err != nil {
		return nil, err
	}
	found := plan.GetPreview().GetFinding()
	r.inPlace, r.path = found.GetInPlace(), found.GetPath()
	if r.tree != nil {
		r.tree.Container = found.GetContainer()
	} else if r.req.GetShareType() == "" && !found.GetHasQuota() && !r.req.GetBackup() {
		plan.ShareType = UnlimitedType + suffix
	}
	if t, err = r.api.ShareTypes.GetShareType(ctx, &tarnv1.GetRequest{Id: plan.GetShareType()}); err != nil { // it may not exist yet
		t = &tarnv1.ShareType{ExtraSpecs: typeSpecs(plan.GetShareType())}
	}
	plan.NoQuota = strings.EqualFold(t.GetExtraSpecs()[extraspec.QuotaKey], "none")
	plan.Keep, r.specs = r.policy(t.GetExtraSpecs()), r.ownSpecs(t.GetExtraSpecs())
	plan.OneInstant = r.failsOverToInstant(t.GetExtraSpecs())
	plan.SnapshotsOneByOne = plan.GetOneInstant() && SnapshotsOneByOne(r.from)
	if plan.GetKeep() != counted { // the other type has another policy
		ask.Share.ExtraSpecs[extraspec.KeepKey] = plan.GetKeep()
		if plan.Preview, err = r.preview(ctx, ask); err != nil {
			return nil, err
		}
	}
	r.req.Copy = cmp.Or(r.req.GetCopy(), plan.GetPreview().GetCopy().GetDataset(), NoCopy)
	plan.PoolKey, plan.UnencryptedBelow = extraspec.PoolEncryption(t.GetExtraSpecs()), plan.GetPreview().GetCopy().GetUnencryptedBelow()
	r.noteOffers(plan.GetPreview().GetOffers())
	if err := r.choosePool(found, plan.GetPoolKey()); err != nil {
		return nil, err
	}
	err = r.placeCopy(ctx, ask, plan)
	copied := plan.GetPreview().GetCopy()
	r.req.PruneEarlier = copied != nil && copied.ExpiringSnapshots != nil
	if err != nil {
		return nil, err
	}
	r.planSpace(plan)
	return plan, r.planAccess(plan, t.GetExtraSpecs()) // last, so that no export is ended for a request that fails anyway
}

// failsOverToInstant reports whether the new share, whose type has these specs, is a group that fails over to one instant.
func (r *replication) failsOverToInstant(specs map[string]string) bool {
	if r.req.GetOneInstant() || extraspec.OneInstant(specs) {
		return true
	}
	return r.tree != nil && extraspec.AllowsInstants(specs) && min(release.Of(r.from), release.Of(r.to)) >= release.IdleInstants
}

// noteOffers chooses the pool of the offers from which an off-site copy continues.
func (r *replication) noteOffers(plan *tarnv1.OfferPlan) {
	if offers := slices.Sorted(maps.Values(plan.GetContinued())); len(offers) > 0 {
		pool, _, _ := strings.Cut(offers[0], "/")
		r.pool, r.continuesOffer = cmp.Or(r.pool, pool), true
	}
}

// findInto makes the dataset that --into names the existing copy, if it has snapshots. Errors are left to the plan.
func (r *replication) findInto(ctx context.Context, ask *tarnv1.ManageSharePreviewRequest) {
	if r.req.GetInto() == "" || r.req.GetCopy() != "" {
		return
	}
	ask = proto.CloneOf(ask)
	ask.CopyHost, ask.NamedCopy, ask.OwnPaths = r.to.GetName(), r.req.GetInto(), r.req.GetOwnPaths()
	if p, _ := r.api.Shares.ManageSharePreview(ctx, ask); p.GetCopy().GetSnapshots() > 0 {
		r.req.Copy, r.req.Into = r.req.GetInto(), ""
	}
}

// otherPlace returns the advice for a copy whose place is taken.
func (r *replication) otherPlace() string {
	if r.req.GetBackup() {
		return "--into DATASET names a new copy, which must not lie in another"
	}
	return "--into DATASET names a new copy; with --own-paths the copy is mounted at its own mountpoint, also after a promotion"
}

// SnapshotsOneByOne reports whether a host cannot snapshot several datasets in one transaction.
func SnapshotsOneByOne(h *tarnv1.Host) bool {
	return h.GetCapabilities()["zfs_multi_snapshot"] == "false"
}

// placeCopy names a new copy, and asks its host whether that name and the share's path are free.
func (r *replication) placeCopy(ctx context.Context, ask *tarnv1.ManageSharePreviewRequest, plan *tarnv1.ReplicatePlan) error {
	switch {
	case !r.inPlace && r.req.GetInto() != "":
		return refused(cause.Unsupported, "%s cannot stay in place, so its copy cannot be named", r.req.GetDataset()).
			next("leave --into out")
	case !r.inPlace || r.copyDataset() != "" || r.to.GetOffsite():
		return nil
	}
	_, below, _ := strings.Cut(r.req.GetDataset(), "/")
	named := r.req.GetInto() != ""
	if below == "" && r.req.GetBackup() { // the other pool's root stays as it is
		below = path.Join(r.from.GetName(), r.req.GetDataset())
	}
	r.req.Into = cmp.Or(r.req.GetInto(), path.Join(r.pool, below))
	ask.CopyHost, ask.NewCopy, ask.OwnPaths, ask.KeepCopy = r.to.GetName(), r.req.GetInto(), r.req.GetOwnPaths(), ""
	p, err := r.api.Shares.ManageSharePreview(ctx, ask)
	if p.GetCopy().GetObstacle() != "" && below == "" && !named { // root there has not handed its whole pool over, and need not
		r.req.Into = path.Join(r.pool, r.from.GetName())
		return r.placeCopy(ctx, ask, plan)
	}
	if obstacle := p.GetCopy().GetObstacle(); obstacle != "" && plan.GetPreview().GetFinding().GetTree().GetFitsBackup() {
		return refused(cause.NoPlace, "%s: %s", r.to.GetName(), obstacle).next("some datasets of the tree fit only into a backup, which is never promoted: --backup makes that. Or: %s", r.otherPlace())
	} else if p.GetCopy().GetOnlyExports() {
		return refused(cause.InUse, "%s: %s", r.to.GetName(), obstacle).next("do that on %s, and repeat the command", r.to.GetName())
	} else if obstacle != "" {
		return refused(cause.NoPlace, "%s: %s", r.to.GetName(), obstacle).next("%s", r.otherPlace())
	}
	plan.CopyNfs4Root = p.GetCopy().GetWays().GetNfs4Root()
	plan.UnencryptedBelow = p.GetCopy().GetUnencryptedBelow()
	if p.GetCopy().GetContainer() { // the members' copies may exist
		plan.Preview.Copy = &tarnv1.ManageFinding{ModifiedCount: p.GetCopy().GetModifiedCount(), Ways: p.GetCopy().GetWays()}
	}
	return err
}

// preview asks both hosts whether the dataset and its copy can be adopted.
func (r *replication) preview(ctx context.Context, ask *tarnv1.ManageSharePreviewRequest) (*tarnv1.ManagePreview, error) {
	ask = proto.CloneOf(ask)
	named := r.copyDataset()
	if r.req.GetCopy() != NoCopy && r.req.GetInto() == "" {
		ask.CopyHost = r.to.GetName()
	}
	ask.NamedCopy, ask.OwnPaths = named, r.req.GetOwnPaths()
	p, err := r.api.Shares.ManageSharePreview(ctx, ask)
	if named == "" {
		return p, err
	}
	// A recovered pool has a new root, so only its members are related to its old copy.
	common := overlap(p.GetCopy().GetGuids(), p.GetFinding().GetGuids()) || r.tree != nil && overlap(p.GetCopy().GetMemberGuids(), p.GetFinding().GetMemberGuids())
	if err == nil && p.GetCopy() != nil && p.GetCopy().GetObstacle() == "" && !common {
		p.Copy.Obstacle = named + " has no snapshot in common with " + r.req.GetDataset()
	}
	return p, err
}

func overlap(a, b []uint64) bool {
	return slices.ContainsFunc(a, func(guid uint64) bool { return slices.Contains(b, guid) })
}

// obstacle returns the error for the result of a preview that does not allow the adoption, or nil.
func (r *replication) obstacle(p *tarnv1.ManagePreview, err error) error {
	switch found := p.GetFinding(); {
	case violates(err, "copy_host"):
		return explained("", err).next("name the copy with --copy DATASET, or say --copy none")
	case err != nil:
		return err
	case found.GetFitsBackup():
		return refused(cause.Unsupported, "%s: as it is, the dataset can only become a backup, which is never promoted, reverted or served: %s", r.from.GetName(), found.GetObstacle()).
			next("repeat the command with --backup; or remove that obstacle, for a share that moves")
	case found.GetObstacle() != "" && !found.GetOnlyExports():
		return refused(cause.Unsupported, "%s: %s", r.from.GetName(), found.GetObstacle()).err
	case p.GetCopy().GetTakenByShareId() != "":
		return refused(cause.InUse, "%s: %s", r.to.GetName(), p.GetCopy().GetObstacle()).next("--into DATASET gives the new copy another name")
	case p.GetCopy().GetObstacle() != "" && found.GetInPlace():
		return refused(cause.NoPlace, "%s: %s", r.to.GetName(), p.GetCopy().GetObstacle()).next("with --copy none everything is sent anew; %s", r.otherPlace())
	case p.GetCopy().GetObstacle() != "":
		return refused(cause.NoPlace, "%s: %s", r.to.GetName(), p.GetCopy().GetObstacle()).next("with --copy none everything is sent anew")
	}
	return nil
}

func violates(err error, field string) bool {
	return slices.ContainsFunc(client.Violations(err), func(v *tarnv1.FieldViolation) bool { return v.GetField() == field })
}

// choosePool sets r.pool to the pool that was named or has the existing copy, else to the pool with the
// source pool's name, else to the one with most free space. It fails if the host or the pool cannot
// accept the copy.
func (r *replication) choosePool(found *tarnv1.ManageFinding, poolKey bool) error {
	source, _, _ := strings.Cut(r.req.GetDataset(), "/")
	to := r.to.GetName()
	if there, _, _ := strings.Cut(r.req.GetInto(), "/"); there != "" {
		if r.pool != "" && r.pool != there {
			return refuse(connect.CodeInvalidArgument, "%s is not on pool %s", r.req.GetInto(), r.pool).next("leave the pool out of --to")
		}
		r.pool = there
	}
	if there, _, _ := strings.Cut(r.copyDataset(), "/"); there != "" {
		if r.pool != "" && r.pool != there {
			return refuse(connect.CodeInvalidArgument, "%s has a copy of it in %s, which is not on pool %s", to, r.copyDataset(), r.pool).
				next("leave the pool out, or add --copy none")
		}
		r.pool = there
	}
	if err := r.checkPoolKey(r.to, r.pool); err != nil && poolKey {
		return err
	}
	domain := poolOf(r.from, source).GetReplicationDomain()
	fit := slices.DeleteFunc(slices.Clone(r.to.GetPools()), func(p *tarnv1.Pool) bool {
		usable := slices.Contains([]string{"", "ONLINE", "DEGRADED"}, p.GetHealth()) && (!poolKey || r.checkPoolKey(r.to, p.GetName()) == nil)
		return !usable || p.GetReplicationDomain() != domain || r.pool != "" && p.GetName() != r.pool
	})
	switch {
	case r.to.GetState() != tarnv1.HostState_HOST_STATE_UP:
		return refused(cause.HostDown, "host %s takes no copy: it is down", to).next("see `tarn host show %s`", to)
	case r.to.GetAdminState() != tarnv1.HostAdminState_HOST_ADMIN_STATE_ENABLED:
		return refused(cause.NoPlace, "host %s takes no copy: it is disabled or draining", to).next("see `tarn host show %s`", to)
	case len(fit) == 0:
		return refused(cause.NoPlace, "%s has no such pool that is healthy and in the replication domain %q", to, domain).next("see `tarn pool list`")
	case slices.Contains(fit, poolOf(r.to, source)):
		r.pool = source
	default:
		r.pool = slices.MaxFunc(fit, func(a, b *tarnv1.Pool) int { return cmp.Compare(a.GetFreeCapacityGib(), b.GetFreeCapacityGib()) }).GetName()
	}
	return r.checkRoom(found)
}
