package replicate

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"tarn/agent/adoption"
	"tarn/agent/datasethome"
	"tarn/agent/inventory"
	"tarn/agent/stream"
	"tarn/zfs"
)

// mayTakeOffer reports whether an off-site replica has to look at the offers before it asks for a full stream.
func (s *state) mayTakeOffer() bool {
	return s.a.GetOffsite() != nil && !s.a.GetOffsite().GetLocal() && s.f.staging == nil && !s.pulling && !s.noOffer
}

// takeOffer makes the offer that has a snapshot in common with the source the staging dataset, as if it had been received.
func (w *Worker) takeOffer(ctx context.Context) error {
	offered, err := adoption.ListOffers(ctx, w.cfg.Engine, w.l.root())
	if err != nil {
		return err
	}
	offers, err := adoption.DescribeOffers(ctx, w.cfg.Inventory, offered)
	if err != nil {
		return err
	}
	offer, err := w.relatedOffer(ctx, offers)
	if w.s.noOffer = err == nil && offer.Name == ""; offer.Name == "" {
		return err
	}
	if err := datasethome.CreateParent(ctx, w.cfg.Engine, w.l.root()+"/"+inventory.StagingDir); err != nil {
		return fmt.Errorf("make staging area: %w", err)
	}
	w.log.Info("the replica continues from an offered dataset", "dataset", offer.GetFormerDataset())
	return w.cfg.Engine.Rename(ctx, offer.Name, w.l.staging())
}

// relatedOffer returns the zero Offer if none that fits is a copy of the source.
func (w *Worker) relatedOffer(ctx context.Context, offers []adoption.Offer) (adoption.Offer, error) {
	offers = slices.DeleteFunc(offers, func(o adoption.Offer) bool {
		return !adoption.OfferFits(o.Offer, w.s.a.GetEncrypted(), w.s.a.GetPoolKey())
	})
	for {
		i, err := w.closestOffer(ctx, offers)
		if i < 0 {
			return adoption.Offer{}, err
		}
		switch common, err := w.commonWithSource(ctx, stream.Request{Have: adoption.GUIDs(offers[i].Offer), Offer: true}); {
		case err != nil:
			return adoption.Offer{}, err
		case common != 0:
			return offers[i], nil
		}
		offers = slices.Delete(offers, i, i+1)
	}
}

// closestOffer returns the index of the offer with the fewest snapshots after one that the source has, or -1.
func (w *Worker) closestOffer(ctx context.Context, offers []adoption.Offer) (int, error) {
	type place struct{ offer, later int }
	places := map[zfs.GUID]place{}
	for i, o := range offers {
		for later, guid := range adoption.Bases(o.Offer, w.s.a.GetLabel().GetDataset()) {
			if known, ok := places[zfs.GUID(guid)]; !ok || later < known.later {
				places[zfs.GUID(guid)] = place{i, later}
			}
		}
	}
	guids := slices.SortedFunc(maps.Keys(places), func(a, b zfs.GUID) int { return cmp.Or(places[a].later-places[b].later, cmp.Compare(a, b)) })
	for some := range slices.Chunk(guids, stream.MaxHave) {
		switch common, err := w.commonWithSource(ctx, stream.Request{Have: some}); {
		case err != nil:
			return -1, err
		case common != 0:
			return places[common].offer, nil
		}
	}
	return -1, nil
}

// commonWithSource returns the first of req.Have that the source has, or 0. It fills in the rest of req. A stream that the
// source starts is closed unread.
func (w *Worker) commonWithSource(ctx context.Context, req stream.Request) (zfs.GUID, error) {
	a := w.s.a
	req.Source, req.Share, req.Replica, req.Epoch = a.GetSource(), a.GetShareId(), a.GetReplicaId(), a.GetEpoch()
	req.Confidential = w.cfg.PoolEncrypts
	asked, cancel := context.WithTimeout(ctx, comparePatience)
	defer cancel()
	p, err := w.cfg.Source.Pull(asked, req)
	switch forked, isForked := errors.AsType[*stream.DivergedError](err); {
	case err == nil:
		p.Close()
		return req.Have[0], nil
	case isForked: // the later snapshots are put aside afterwards
		return forked.Common, nil
	case errors.Is(err, stream.ErrNoCommon):
		return 0, nil
	case asked.Err() != nil && ctx.Err() == nil:
		return 0, fmt.Errorf("no answer within %s: %w", comparePatience, stream.ErrUnreachable)
	}
	return 0, err
}
