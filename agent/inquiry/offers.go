package inquiry

import (
	"cmp"
	"context"
	"slices"

	"tarn/agent/adoption"
	"tarn/agent/inventory"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/zfs"
)

// listOffers returns the offered datasets on one pool, or on all that are imported.
func (e *Examiner) listOffers(ctx context.Context, q *tarnv1.OffersQuestion) (*tarnv1.OffersAnswer, error) {
	out := &tarnv1.OffersAnswer{}
	for _, p := range e.Layout.Pools {
		if q.GetPool() != "" && q.GetPool() != p.Name {
			continue
		}
		offered, unlisted := adoption.ListOffers(ctx, e.Storage, e.Layout.Root(p.Name))
		offers, err := adoption.DescribeOffers(ctx, e.PoolOf(p.Name), offered)
		if err = cmp.Or(zfs.Ignore(unlisted, zfs.ErrPoolUnavailable), err); err != nil {
			return nil, err
		}
		for _, o := range offers {
			out.Offers = append(out.Offers, o.Offer)
		}
	}
	return out, nil
}

// planOffers compares the offers of an off-site host with datasets of this one.
func (e *Examiner) planOffers(ctx context.Context, q *tarnv1.OfferPlanQuestion) (*tarnv1.OfferPlan, error) {
	names, err := e.sourcesOf(ctx, q)
	if err != nil || len(names) == 0 {
		return &tarnv1.OfferPlan{}, err
	}
	pool := e.PoolOf(names[0])
	seen, err := pool.Datasets(ctx, inventory.Fresh, names...)
	versions, unlisted := pool.Versions(ctx, inventory.Fresh, names...)
	if err = cmp.Or(err, unlisted); err != nil {
		return nil, err
	}
	slices.Sort(names)
	sources := slices.DeleteFunc(slices.Clone(seen.All), func(d zfs.Dataset) bool {
		_, isSource := slices.BinarySearch(names, d.Name)
		return !isSource
	})
	return adoption.PlanOffers(q, sources, versions.Of, func(guids []zfs.GUID) (bool, error) { return pool.HasAny(ctx, guids) })
}

// sourcesOf returns the datasets that a copy would get.
func (e *Examiner) sourcesOf(ctx context.Context, q *tarnv1.OfferPlanQuestion) (names []string, err error) {
	switch source := q.GetSource(); {
	case source.GetTree() != nil:
		found, err := e.TreeCandidates(ctx, source.GetDataset(), source.GetTree().GetContainer(), source)
		return slices.Concat(found.Members, found.Waiting), err
	case source.GetDataset() != "":
		return []string{source.GetDataset()}, nil
	}
	for _, id := range q.GetReplicaIds() {
		if name := e.Replicas.DatasetOf(id); name != "" && e.Replicas.Assignment(id).GetContainer() == "" {
			names = append(names, name)
		}
	}
	return names, nil
}
