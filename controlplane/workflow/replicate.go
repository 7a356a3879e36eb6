package workflow

import (
	"cmp"
	"context"
	"maps"
	"path"
	"slices"
	"strings"

	"connectrpc.com/connect"
	"google.golang.org/protobuf/proto"

	"tarn/controlplane/client"
	"tarn/internal/cause"
	"tarn/internal/extraspec"
	"tarn/internal/hostpool"
	tarnv1 "tarn/proto/tarn/v1"
)

// NoCopy is the value of ReplicateDatasetRequest.copy that uses no existing dataset.
const NoCopy = "none"

// replication is the state of one ReplicateDataset call.
type replication struct {
	api *client.Client
	// req is a copy of the request, in which the call fills in its choices.
	req      *tarnv1.ReplicateDatasetRequest
	dryRun   bool
	from, to *tarnv1.Host
	// pool is the copy's pool; empty for any.
	pool string
	// continuesOffer means that an off-site host has the data already.
	continuesOffer bool
	// passedOver is ReplicatePlan.passed_over.
	passedOver string
	// inPlace means that the dataset keeps its name, and path is then its mountpoint.
	inPlace bool
	path    string
	// tree is set for a recursive request.
	tree *tarnv1.Tree
	// specs are the new share's own extra specs.
	specs map[string]string
}

// ReplicateDataset implements ShareService.ReplicateDataset.
func ReplicateDataset(ctx context.Context, api *client.Client, req *tarnv1.ReplicateDatasetRequest) (*tarnv1.ReplicateDatasetResponse, error) {
	r := &replication{api: api, req: proto.CloneOf(req), dryRun: req.GetDryRun()}
	r.req.DryRun, r.req.Name = false, cmp.Or(req.GetName(), path.Base(req.GetDataset()))
	if req.GetInto() != "" && r.copyDataset() != "" {
		return nil, refuse(connect.CodeInvalidArgument, "--into names a new copy, and --copy one that exists").next("give one of them")
	}
	if err := cmp.Or(r.chooseTree(), r.findHosts(ctx)); err != nil {
		return nil, err
	}
	if r.to.GetOffsite() {
		if req.GetInto()+r.copyDataset() != "" {
			return nil, refused(cause.Unsupported, "off-site host %s names its datasets itself", r.to.GetName()).
				next("leave --into and --copy out; root there can offer an existing copy with `tarn offsite take -r DATASET`")
		}
		r.req.Copy = NoCopy
	}
	share, err := r.findShare(ctx)
	if err == nil && extraspec.PoolEncryption(share.GetExtraSpecs()) {
		err = r.checkPoolKey(r.to, r.pool)
	}
	out := &tarnv1.ReplicateDatasetResponse{Request: r.req, Share: share}
	switch status := share.GetStatus(); {
	case err != nil:
	case share == nil:
		if req.GetName() == "" {
			r.req.Name = r.freeName(ctx)
		}
		out.Plan, err = r.plan(ctx)
		if err = cmp.Or(err, r.checkEncryption(out.GetPlan())); err == nil && !req.GetDryRun() {
			out.Share, err = r.adopt(ctx, out.GetPlan())
		}
	case req.GetDryRun() && lacksHistory(share):
		r.req.Keep = r.policy(share.GetExtraSpecs())
	case req.GetDryRun() && share.GetHasReplicas():
		err = r.checkNamedMembers(ctx, share)
	case !req.GetDryRun() && status != tarnv1.Status_STATUS_CREATING && status != tarnv1.Status_STATUS_MANAGE_STARTING && status != tarnv1.Status_STATUS_MANAGE_ERROR:
		err = r.complete(ctx, out)
	}
	if err != nil {
		return nil, err
	}
	r.req.FromHost, r.req.ToHost = r.from.GetName(), r.target()
	return out, nil
}

// checkEncryption refuses, before the adoption, a copy that would lie open below an encrypted dataset.
func (r *replication) checkEncryption(plan *tarnv1.ReplicatePlan) error {
	if plan.GetUnencryptedBelow() == "" || r.req.GetUnencrypted() {
		return nil
	}
	return refused(cause.Unsupported, "the copy would be stored UNENCRYPTED, although %s is encrypted", plan.GetUnencryptedBelow()).
		next("choose a pool that is encrypted at its top, or another place with --into; or accept it with --unencrypted")
}

// freeName returns the default name of a new share. If that is taken, it puts the host's name before it, and then the pool's.
func (r *replication) freeName(ctx context.Context) string {
	pool, _, _ := strings.Cut(r.req.GetDataset(), "/")
	for _, prefix := range []string{"", r.from.GetName() + "-", r.from.GetName() + "-" + pool + "-"} {
		if taken, _ := r.api.Shares.ListShares(ctx, &tarnv1.ListSharesRequest{Name: prefix + r.req.GetName()}); len(taken.GetShares()) == 0 {
			return prefix + r.req.GetName()
		}
	}
	return r.from.GetName() + "-" + strings.ReplaceAll(r.req.GetDataset(), "/", "-")
}

// chooseTree sets r.tree for a recursive request. Its patterns are relative to the root.
func (r *replication) chooseTree() error {
	if r.req.GetOneInstant() && (!r.req.GetRecursive() || r.req.GetBackup()) {
		return refuse(connect.CodeInvalidArgument, "--one-instant is for a tree that can fail over").next("use it with -r, and without --backup")
	}
	if !r.req.GetRecursive() {
		return nil
	}
	r.tree = &tarnv1.Tree{OwnPaths: r.req.GetOwnPaths()}
	for _, pattern := range r.req.GetExclude() {
		below, ok := strings.CutPrefix(strings.TrimSuffix(pattern, "/"), r.req.GetDataset()+"/")
		if !ok {
			return refuse(connect.CodeInvalidArgument, "--exclude %s names nothing below %s", pattern, r.req.GetDataset()).
				next("give full names of datasets, as in '%s/*/cache'; this is no regular expression", r.req.GetDataset())
		}
		r.tree.Exclude = append(r.tree.Exclude, below)
	}
	return nil
}

func (r *replication) findHosts(ctx context.Context) (err error) {
	if r.to, r.pool, err = hostAndPool(ctx, r.api, r.req.GetToHost()); err != nil {
		return err
	}
	all, err := r.api.Hosts.ListHosts(ctx, &tarnv1.ListHostsRequest{})
	if err != nil {
		return err
	}
	name := hostpool.Host(r.req.GetFromHost())
	if (name == r.to.GetName() || name == r.to.GetId() || name == "" && len(all.GetHosts()) == 1) && !r.to.GetOffsite() {
		return r.chooseSecondPool()
	}
	others := slices.DeleteFunc(all.GetHosts(), func(h *tarnv1.Host) bool { return h.GetId() == r.to.GetId() || h.GetOffsite() })
	for _, h := range others {
		if name == h.GetName() || name == h.GetId() || name == "" && len(others) == 1 {
			r.from = h
			return nil
		}
	}
	return refuse(connect.CodeInvalidArgument, "which host has %s?", r.req.GetDataset()).
		next("give --from with a name of `tarn host list`")
}

// chooseSecondPool prepares a local copy, on another pool of the dataset's host.
func (r *replication) chooseSecondPool() error {
	r.from = r.to
	source, _, _ := strings.Cut(r.req.GetDataset(), "/")
	named, _, _ := strings.Cut(cmp.Or(r.req.GetInto(), r.copyDataset()), "/")
	if r.pool = cmp.Or(r.pool, named); r.pool == "" || r.pool == source {
		return refuse(connect.CodeInvalidArgument, "%s and its copy would both be on host %s", r.req.GetDataset(), r.to.GetName()).
			next("name another host, or a second pool of this one: --to %s#POOL; if the dataset is on another host, name that with --from", r.to.GetName())
	}
	return nil
}

// findShare returns the share that was adopted from the dataset, or nil if there is none.
func (r *replication) findShare(ctx context.Context) (*tarnv1.Share, error) {
	replicas, err := ReplicasOn(ctx, r.api, r.from)
	i := slices.IndexFunc(replicas, func(o *tarnv1.Replica) bool {
		return cmp.Or(o.GetContainer(), o.GetDataset(), o.GetManagedFrom()) == r.req.GetDataset()
	})
	if i < 0 {
		return nil, err
	}
	s, err := r.api.Shares.GetShare(ctx, &tarnv1.GetRequest{Id: replicas[i].GetShareId()})
	if err == nil && r.req.GetRecursive() && s.GetTree() == nil {
		return nil, refused(cause.InUse, "%s on %s is the share %s, without the datasets below it", r.req.GetDataset(), r.from.GetName(), s.GetId()).
			next("unmanage its copies and then the share, and repeat the command: nothing is sent again")
	}
	if err == nil {
		err = r.checkKind(s)
	}
	r.resume(s)
	if err == nil && (r.req.GetCopy() == "" || r.req.GetCopy() == NoCopy && r.dryRun) {
		err = r.continueInPlace(ctx, s)
	}
	if err == nil && !s.GetHasReplicas() && r.req.GetCopy() == "" && r.req.GetInto() == "" {
		return nil, refuse(connect.CodeInvalidArgument, "%s on %s has become share %s already; it has no copy yet", r.req.GetDataset(), r.from.GetName(), s.GetId()).
			next("add --into with the dataset that %s has of it, or --copy none to send everything", r.to.GetName())
	}
	return s, err
}

// checkKind refuses to go on with the dataset's share if that is not of the kind that the request asks for.
func (r *replication) checkKind(s *tarnv1.Share) error {
	is := r.req.GetDataset() + " on " + r.from.GetName() + " is"
	switch backup := extraspec.IsBackup(s.GetExtraSpecs()); {
	case backup && !r.req.GetBackup():
		return refused(cause.Conflict, "%s the backup %s", is, s.GetId()).next("add --backup to give it a copy; for a share that moves, unmanage its copies and then the backup")
	case !backup && r.req.GetBackup():
		return refused(cause.Conflict, "%s the share %s, which is no backup", is, s.GetId()).next("leave --backup out, or unmanage its copies and then the share")
	}
	return nil
}

// resume fills the request's gaps from that of an interrupted call for the same target.
func (r *replication) resume(s *tarnv1.Share) {
	w, policy := s.GetWantedCopy(), s.GetExtraSpecs()[extraspec.KeepKey]
	host, pool := hostpool.Cut(w.GetToHost())
	if host != r.to.GetName() || r.pool != "" && r.pool != pool {
		return
	}
	if cmp.Or(r.req.GetCopy(), w.GetCopy()) == w.GetCopy() && slices.Contains([]string{"", w.GetInto(), w.GetCopy()}, r.req.GetInto()) {
		r.pool, r.req.Copy, r.req.Into = pool, w.GetCopy(), w.GetInto()
		// The plan has counted the snapshots that its policies remove. No one has seen the number for others.
		asPlanned := cmp.Or(r.req.GetKeepCopy(), w.GetKeepCopy()) == w.GetKeepCopy() && policy == w.GetKeep() && cmp.Or(r.req.GetKeep(), policy) == policy
		r.req.PruneEarlier = w.GetPruneEarlier() && asPlanned
	}
	if len(r.req.GetAllow())+len(r.req.GetAccess()) == 0 {
		r.req.Allow, r.req.Access = w.GetAllow(), w.GetAccess()
	}
	r.req.KeepCopy, r.req.NoHistory = cmp.Or(r.req.GetKeepCopy(), w.GetKeepCopy()), r.req.GetNoHistory() || w.GetNoHistory()
}

// target returns the copy's place, as HOST or HOST#POOL.
func (r *replication) target() string { return strings.TrimSuffix(r.to.GetName()+"#"+r.pool, "#") }

func (r *replication) manageRequest(shareType string) *tarnv1.ManageShareRequest {
	return &tarnv1.ManageShareRequest{
		Dataset: r.req.GetDataset(), Host: r.from.GetName(), ShareType: shareType, Name: r.req.GetName(), ShareProto: "NFS", InPlace: r.inPlace, Path: r.path,
		Tree: r.tree, ExtraSpecs: r.specs,
	}
}

func (r *replication) adopt(ctx context.Context, plan *tarnv1.ReplicatePlan) (*tarnv1.Share, error) {
	if r.req.GetShareType() == "" {
		if _, err := EnsureShareType(ctx, r.api, plan.GetShareType()); err != nil {
			return nil, err
		}
	}
	req := r.manageRequest(plan.GetShareType())
	req.PruneEarlier = plan.GetPreview().GetFinding().ExpiringSnapshots != nil
	req.WantedCopy = &tarnv1.WantedCopy{
		ToHost: r.target(), Allow: r.req.GetAllow(), Copy: r.req.GetCopy(), Into: r.req.GetInto(),
		Keep: plan.GetKeep(), KeepCopy: r.req.GetKeepCopy(), NoHistory: r.req.GetNoHistory(), PruneEarlier: r.req.GetPruneEarlier(),
	}
	if len(r.req.GetAccess()) > 0 { // the entries include the clients of allow
		req.WantedCopy.Allow, req.WantedCopy.Access = nil, accessOf(r.req).entries()
	}
	return r.api.Shares.ManageShare(ctx, req)
}

// complete takes the steps that follow the adoption of out's share, and adds their records to out.
func (r *replication) complete(ctx context.Context, out *tarnv1.ReplicateDatasetResponse) (err error) {
	id := out.GetShare().GetId()
	if err := r.keepHistory(ctx, out.GetShare()); err != nil {
		return after("the dataset is a share, and keeps no history yet", err)
	}
	if r.req.GetOneInstant() && !extraspec.OneInstant(out.GetShare().GetExtraSpecs()) {
		change := &tarnv1.SetShareSpecsRequest{Id: id, ExtraSpecs: map[string]string{extraspec.OneInstantKey: "true"}}
		if _, err := r.api.Shares.SetShareSpecs(ctx, change); err != nil {
			return err
		}
	}
	if err := r.grantAccess(ctx, out); err != nil {
		return after("the dataset is a share, and not all its clients have access yet", err)
	}
	if len(out.GetAwaitedDatasets()) > 0 { // the share keeps an interrupted request only until it has a copy
		return nil
	}
	create := &tarnv1.CreateReplicaRequest{
		ShareId: id, FromDataset: r.copyDataset(), Dataset: r.req.GetInto(), Keep: r.req.GetKeepCopy(), NoHistory: r.req.GetNoHistory(),
	}
	create.PruneEarlier = r.req.GetPruneEarlier()
	if r.req.GetUnencrypted() {
		create.Metadata = map[string]string{extraspec.UnencryptedKey: extraspec.UnencryptedValue}
	}
	out.Replica, err = ensureReplicaOn(ctx, r.api, create, r.to, r.pool)
	return after("the dataset is adopted, and has no copy yet", err)
}

// policy returns the retention policy of a new share whose type has the given extra specs.
func (r *replication) policy(specs map[string]string) string {
	return cmp.Or(r.req.GetKeep(), specs[extraspec.KeepKey], extraspec.DefaultKeep)
}

// ownSpecs returns the extra specs with which a new share of such a type has its history and its access from the start.
func (r *replication) ownSpecs(ofType map[string]string) map[string]string {
	specs := r.revertSpecs()
	maps.Copy(specs, accessOf(r.req).groupSpecs())
	if r.req.GetOneInstant() {
		specs[extraspec.OneInstantKey] = "true"
	}
	if policy := r.policy(ofType); policy != cmp.Or(ofType[extraspec.KeepKey], extraspec.KeepNone) {
		specs[extraspec.KeepKey] = policy
	}
	return specs
}

// revertSpecs returns the extra specs that enable reverts, which a backup lacks.
func (r *replication) revertSpecs() map[string]string {
	if r.req.GetBackup() {
		return map[string]string{}
	}
	return map[string]string{extraspec.RevertKey: "true"}
}

// lacksHistory reports whether a share has neither a copy nor the specs that an adoption by replicate gives it.
func lacksHistory(s *tarnv1.Share) bool {
	return !s.GetHasReplicas() && !slices.Contains(s.GetOwnSpecKeys(), extraspec.RevertKey) && !extraspec.IsBackup(s.GetExtraSpecs())
}

// keepHistory sets the share's retention policy and enables reverts. If the share already has a copy
// or its own revert setting, it is changed only if the request names a policy.
func (r *replication) keepHistory(ctx context.Context, s *tarnv1.Share) error {
	req := &tarnv1.SetShareSpecsRequest{Id: s.GetId(), ExtraSpecs: r.revertSpecs()}
	switch policy := r.policy(s.GetExtraSpecs()); {
	case r.req.GetKeep() == "" && !lacksHistory(s), r.req.GetBackup() && policy == s.GetExtraSpecs()[extraspec.KeepKey]:
		return nil
	case policy == s.GetExtraSpecs()[extraspec.KeepKey]:
	case strings.EqualFold(policy, extraspec.KeepNone):
		req.UnsetKeys = []string{extraspec.KeepKey}
	default:
		req.ExtraSpecs[extraspec.KeepKey] = policy
	}
	_, err := r.api.Shares.SetShareSpecs(ctx, req)
	return err
}

// copyDataset returns the existing dataset that becomes the copy, or "".
func (r *replication) copyDataset() string {
	if r.req.GetCopy() == NoCopy {
		return ""
	}
	return r.req.GetCopy()
}
