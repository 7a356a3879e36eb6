package workflow

import (
	"cmp"
	"context"
	"path"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	"tarn/controlplane/client"
	"tarn/internal/cause"
	"tarn/internal/display"
	"tarn/internal/hostpool"
	tarnv1 "tarn/proto/tarn/v1"
)

// DatasetInTheWay returns the dataset that has the name of a share's new copy, or nil. That name is the request's
// from_dataset, or else the default. It fails if the copy cannot continue from that dataset. If a host gives no answer,
// the result is nil.
func DatasetInTheWay(ctx context.Context, api *client.Client, req *tarnv1.ManageReplicaPreviewRequest) (*tarnv1.ManagePreview, error) {
	return datasetInTheWay(ctx, api, req, "repeat the command")
}

// datasetInTheWay takes the advice for the time when the name is free.
func datasetInTheWay(ctx context.Context, api *client.Client, req *tarnv1.ManageReplicaPreviewRequest, then string) (*tarnv1.ManagePreview, error) {
	p, _ := api.Replicas.ManageReplicaPreview(ctx, req)
	if _, pool := hostpool.Cut(req.GetOnlyHost()); p != nil && !continues(p) && pool+req.GetFromDataset() == "" {
		p = cmp.Or(onOtherPool(ctx, api, req, p.GetHost()), p)
	}
	found, unrelated := p.GetFinding(), p.GetBase().GetKind() == "unrelated"
	switch {
	case found.GetRenamedBelow() == "": // a host sets it for each dataset that it has
		return nil, nil
	case continues(p):
		return p, nil
	case unrelated && req.GetFromDataset() != "" && len(found.GetMemberGuids()) > 0: // a recovered pool has a new root
		return p, nil
	}
	advice := makeWay(p, then)
	if !unrelated && found.GetSnapshots() > 0 {
		advice = "remove that obstacle, and repeat the command. Or, " + advice
	}
	return nil, refused(cause.NoPlace, "%s exists on %s, and cannot become the copy: %s", p.GetDataset(), hostpool.Host(p.GetHost()), found.GetObstacle()).
		next("%s", advice)
}

// continues reports whether a dataset exists, and can become the copy.
func continues(p *tarnv1.ManagePreview) bool {
	return p.GetFinding().GetRenamedBelow() != "" && p.GetFinding().GetObstacle() == ""
}

// onOtherPool returns a dataset that can become the copy, on another pool of the host than the chosen one, or nil.
func onOtherPool(ctx context.Context, api *client.Client, req *tarnv1.ManageReplicaPreviewRequest, chosen string) *tarnv1.ManagePreview {
	h, _ := api.Hosts.GetHost(ctx, &tarnv1.GetRequest{Id: hostpool.Host(chosen)})
	for _, pool := range h.GetPools() {
		if pool.GetName() == hostpool.Parse(chosen).Pool {
			continue
		}
		ask := proto.CloneOf(req)
		ask.OnlyHost = h.GetName() + "#" + pool.GetName()
		if p, _ := api.Replicas.ManageReplicaPreview(ctx, ask); continues(p) {
			return p
		}
	}
	return nil
}

// makeWay returns the advice that makes way for a new copy.
func makeWay(p *tarnv1.ManagePreview, then string) string {
	name := p.GetDataset()
	commands := "`zfs rename " + display.ShellWord(name) + " " + display.ShellWord(name+".old") + "`"
	if at := p.GetFinding().GetMountpoint(); at != "" && at != "/"+name { // it would keep that under another name
		commands += " and `zfs set mountpoint=" + display.ShellWord(at+".old") + " " + display.ShellWord(name+".old") + "`"
	}
	return "to send everything anew, run " + commands + " there, and " + then
}

// continueInPlace makes the dataset that has the name of an existing share's new copy that copy.
func (r *replication) continueInPlace(ctx context.Context, s *tarnv1.Share) error {
	if !s.GetInPlace() || r.to.GetOffsite() || s.GetStatus() != tarnv1.Status_STATUS_AVAILABLE {
		return nil
	}
	if there, err := replicaOn(ctx, r.api, s.GetId(), r.to, r.pool); there != nil || err != nil {
		return err
	}
	ask := &tarnv1.ManageReplicaPreviewRequest{ShareId: s.GetId(), OnlyHost: r.target(), FromDataset: r.req.GetInto(), MaxWait: r.req.GetMaxWait()}
	then := "repeat the command"
	if !s.GetHasReplicas() && r.req.GetCopy()+r.req.GetInto() == "" {
		then += " with --copy none"
	}
	p, err := datasetInTheWay(ctx, r.api, ask, then)
	switch {
	case p == nil:
		return err
	case r.req.GetCopy() == NoCopy:
		return refused(cause.NoPlace, "%s exists on %s", p.GetDataset(), r.to.GetName()).
			next("leave --copy none out, to continue from it. Or, %s", makeWay(p, then))
	}
	r.pool, r.req.Copy, r.req.Into = hostpool.Parse(p.GetHost()).Pool, p.GetDataset(), ""
	return nil
}

// findLocalCopy chooses the dataset for a copy on a second pool: one with a snapshot in common, or else a new one. Under
// another name than the default, a dataset with changes of its own is no copy: it may be in use.
func (r *replication) findLocalCopy(ctx context.Context, ask *tarnv1.ManageSharePreviewRequest) {
	_, below, named := strings.Cut(r.req.GetDataset(), "/")
	if !named {
		below = r.req.GetDataset()
	}
	usual := path.Join(r.pool, below)
	ask = proto.CloneOf(ask)
	ask.CopyHost, ask.CopyPool, ask.OwnPaths = r.to.GetName(), r.pool, r.req.GetOwnPaths()
	p, _ := r.api.Shares.ManageSharePreview(ctx, ask) // errors are left to the plan
	found := p.GetCopy()
	onPool := strings.HasPrefix(found.GetDataset(), r.pool+"/") // false if there is none, or it is the pool's root
	switch {
	case !onPool || found.GetTakenByShareId() != "":
		r.req.Into = usual
	case found.GetDataset() == usual || isPlainCopy(found, p.GetFinding()):
		r.req.Copy = found.GetDataset()
	default:
		r.req.Into, r.passedOver = usual, found.GetDataset()
	}
}

// isPlainCopy reports whether a dataset can be adopted as it is, and has no changes of its own.
func isPlainCopy(found, source *tarnv1.ManageFinding) bool {
	newestFirst := found.GetGuids()
	return found.GetObstacle() == "" && found.GetModifiedCount() == 0 && (len(newestFirst) == 0 || slices.Contains(source.GetGuids(), newestFirst[0]))
}
