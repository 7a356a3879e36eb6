package workflow

import (
	"cmp"
	"context"
	"fmt"
	"sync"

	"github.com/google/uuid"
	"golang.org/x/sync/errgroup"

	"tarn/controlplane/client"
	tarnv1 "tarn/proto/tarn/v1"
)

// promotionsAtOnce limits the number of concurrent PromoteReplica calls.
const promotionsAtOnce = 16

// FailOverHost implements HostService.FailOverHost.
func FailOverHost(ctx context.Context, api *client.Client, req *tarnv1.FailOverHostRequest) (*tarnv1.FailOverHostResponse, error) {
	lost, err := api.Hosts.PreviewFailover(ctx, &tarnv1.PreviewFailoverRequest{Id: req.GetId()})
	switch name := lost.GetHostName(); {
	case err != nil:
		return nil, err
	case !lost.GetSilent():
		return nil, refused("host %s is heard of, and its shares need not lose anything", name).next("`tarn host drain %s --wait` moves them", name)
	case req.GetDryRun():
		return planFailover(lost, req), nil
	}
	if err := CheckStopped(lost, req.GetAttestHostIsDown()); err != nil {
		return nil, err
	}
	refusals, err := promoteAll(ctx, api, lost, req)
	if err != nil {
		return nil, err
	}
	return &tarnv1.FailOverHostResponse{Refusals: refusals}, nil
}

// CheckStopped refuses a failover if only an attestation can prove that the host has stopped writing,
// and there is none. A host that has only lost a pool still reports, which refutes an attestation.
func CheckStopped(lost *tarnv1.PreviewFailoverResponse, attested bool) error {
	if lost.GetMissingProof() != tarnv1.MissingProof_MISSING_PROOF_ATTESTATION || attested && len(lost.GetLostPools()) == 0 {
		return nil
	}
	return refused("nothing was done: host %s may still be writing, for nothing on it ends a lease", lost.GetHostName()).
		next("switch it off, and attest that it is down")
}

// planFailover applies the request's loss limit to lost, and adds the consent to each loss that remains.
func planFailover(lost *tarnv1.PreviewFailoverResponse, req *tarnv1.FailOverHostRequest) *tarnv1.FailOverHostResponse {
	out := &tarnv1.FailOverHostResponse{Plan: lost}
	for _, s := range lost.GetShares() {
		if limit := req.GetMaxLoss(); s.GetObstacle() == "" && limit != nil && s.GetBehind().AsDuration() > limit.AsDuration() {
			s.Obstacle = fmt.Sprintf("more than --max-loss %s would be lost", limit.AsDuration())
		}
		if s.GetObstacle() != "" {
			continue
		}
		consent := &tarnv1.FailoverConsent{
			ShareId: s.GetShareId(), ReplicaId: s.GetReplicaId(), OpId: cmp.Or(s.GetOpId(), uuid.NewString()), HeadGuid: s.GetLoss().GetKeptGuid(),
		}
		for _, snapshot := range s.GetLoss().GetLostSnapshots() {
			consent.LostGuids = append(consent.LostGuids, snapshot.GetGuid())
		}
		out.Consents = append(out.Consents, consent)
	}
	return out
}

// promoteAll begins the promotions of those consents whose shares the lost host still serves. It
// returns the refusals by the id of the share.
func promoteAll(ctx context.Context, api *client.Client, lost *tarnv1.PreviewFailoverResponse, req *tarnv1.FailOverHostRequest) (map[string]string, error) {
	served := make(map[string]bool)
	for _, s := range lost.GetShares() {
		served[s.GetShareId()] = true
	}
	var mu sync.Mutex
	refusals := make(map[string]string)
	group, ctx := errgroup.WithContext(ctx)
	group.SetLimit(promotionsAtOnce)
	for _, consent := range req.GetConsents() {
		if !served[consent.GetShareId()] {
			continue
		}
		group.Go(func() error {
			err := promote(ctx, api, consent, req)
			if err == nil || interrupts(err) {
				return err
			}
			mu.Lock()
			defer mu.Unlock()
			refusals[consent.GetShareId()] = messageOf(err)
			return nil
		})
	}
	err := group.Wait()
	return refusals, err
}

func promote(ctx context.Context, api *client.Client, c *tarnv1.FailoverConsent, req *tarnv1.FailOverHostRequest) error {
	// The attestation is about one host, and must not reach the share of another.
	r, err := api.Replicas.GetReplica(ctx, &tarnv1.GetRequest{Id: c.GetReplicaId()})
	if err != nil {
		return err
	}
	if r.GetShareId() != c.GetShareId() {
		return refused("replica %s belongs to another share", r.GetId()).err
	}
	_, err = api.Replicas.PromoteReplica(ctx, &tarnv1.PromoteReplicaRequest{
		Id: r.GetId(), OpId: c.GetOpId(), Force: true, AttestHostIsDown: req.GetAttestHostIsDown(),
		Consent: &tarnv1.Consent{Reason: req.GetReason(), HeadGuid: c.GetHeadGuid(), LostGuids: c.GetLostGuids()},
	})
	return err
}
