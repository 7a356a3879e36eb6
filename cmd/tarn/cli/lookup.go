package cli

import (
	"cmp"
	"context"
	"maps"
	"path"
	"slices"
	"strings"

	"tarn/cmd/tarn/command"
	"tarn/controlplane/client"
	"tarn/internal/hostpool"
	tarnv1 "tarn/proto/tarn/v1"
)

// This file has the lookups that several commands share. resolve.go turns an argument into an id.

// anyNode returns the self-description of any node that answers. It returns nil if none does, or if
// the caller is not an operator.
func anyNode(ctx context.Context, api *client.Client) *tarnv1.ControlNode {
	ctx, cancel := context.WithTimeout(ctx, 2*command.LeaderPatience)
	defer cancel()
	s, _ := api.Operator.GetStatus(ctx, &tarnv1.GetStatusRequest{Consistency: tarnv1.Consistency_CONSISTENCY_STALE})
	return s.GetNode()
}

// replicas returns all pages of a list of replicas.
func (a *app) replicas(ctx context.Context, req *tarnv1.ListReplicasRequest) ([]*tarnv1.Replica, error) {
	req.Limit = pageFlags{}.pageSize()
	return client.All(ctx, a.api.Replicas.ListReplicas, req, (*tarnv1.ListReplicasResponse).GetReplicas)
}

// members returns the share of a group and its members, by name.
func (a *app) members(ctx context.Context, group *tarnv1.Share) (all []*tarnv1.Share, err error) {
	all, err = client.All(ctx, a.api.Shares.ListShares, &tarnv1.ListSharesRequest{GroupId: group.GetId()}, (*tarnv1.ListSharesResponse).GetShares)
	slices.SortFunc(all, func(a, b *tarnv1.Share) int { return strings.Compare(a.GetMemberName(), b.GetMemberName()) })
	return all, err
}

// replicasOfMembers returns the replicas of a group's shares that are in a state, and those shares by id.
func (a *app) replicasOfMembers(ctx context.Context, group *tarnv1.Share, state tarnv1.ReplicaState) ([]*tarnv1.Replica, map[string]*tarnv1.Share, error) {
	members, err := a.members(ctx, group)
	parts := map[string]*tarnv1.Share{}
	for _, m := range members {
		parts[m.GetId()] = m
	}
	var all []*tarnv1.Replica
	for ids := range slices.Chunk(slices.Sorted(maps.Keys(parts)), idsPerCall) {
		some, unlisted := a.replicas(ctx, &tarnv1.ListReplicasRequest{AllProjects: true, ShareIds: ids, ReplicaState: state})
		all, err = append(all, some...), cmp.Or(err, unlisted)
	}
	return all, parts, err
}

// placeOf returns the host of host@backend#pool, or the zone for a caller who sees no hosts.
func placeOf(fullName, zone string) string {
	return cmp.Or(hostpool.Host(fullName), zone)
}

// isWritable reports whether a share is known to be writable. It serves notes only, so it hides errors.
func (a *app) isWritable(ctx context.Context, shareID string) bool {
	s, _ := a.share(ctx, shareID)
	return s.GetMirror() != nil
}

// shareAt returns the share or member that has ref as the dataset or the path of one of its replicas. It reads all
// replicas, so names and ids are tried first.
func (a *app) shareAt(ctx context.Context, ref string) (*tarnv1.Share, error) {
	place := path.Clean(ref)
	replicas, err := a.replicas(ctx, &tarnv1.ListReplicasRequest{})
	hosts, trees := map[string][]string{}, map[string]bool{}
	for _, r := range replicas {
		for _, own := range placesOf(r) {
			if own == place && (isActive(r) || !a.destroys) {
				hosts[r.GetShareId()] = append(hosts[r.GetShareId()], placeOf(r.GetHost(), r.GetAvailabilityZone()))
			}
			// A member may be mounted anywhere, and a container has no mountpoint.
			if datasetOf(r) != "" && (strings.HasPrefix(place, own+"/") || path.IsAbs(place)) {
				trees[r.GetShareId()] = true
			}
		}
	}
	if err == nil {
		err = a.findMembersAt(ctx, trees, place, hosts)
	}
	shares, unlisted := a.sharesByID(ctx, slices.Collect(maps.Keys(hosts)))
	if err = cmp.Or(err, unlisted); err != nil {
		return nil, err
	}
	var all []found[*tarnv1.Share]
	for _, id := range slices.Sorted(maps.Keys(shares)) {
		all = append(all, found[*tarnv1.Share]{shares[id], command.Printable(shares[id].GetName()) + ", on " + strings.Join(slices.Compact(hosts[id]), ", ")})
	}
	return pick("share", ref, all)
}

// replicaName returns SHARE/HOST for a message about a replica, or else its id.
func (a *app) replicaName(ctx context.Context, id string) string {
	return a.names().Ref(ctx, id)
}
