package replicate

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"tarn/agent/adoption"
	"tarn/agent/datasethome"
	"tarn/agent/inventory"
	"tarn/agent/stream"
	tarnv1 "tarn/proto/tarn/v1"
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

// relatedOffer returns the zero Offer if the source has no snapshot of any that fits. It asks first about the snapshots
// that only one offer has.
func (w *Worker) relatedOffer(ctx context.Context, offers []adoption.Offer) (adoption.Offer, error) {
	var described []*tarnv1.Offer
	for _, o := range offers {
		described = append(described, o.Offer)
	}
	var unique, shared []zfs.GUID
	bases, having := adoption.BasesOf(described), map[zfs.GUID]adoption.Offer{}
	for _, o := range offers {
		if !adoption.OfferFits(o.Offer, w.s.a.GetEncrypted(), w.s.a.GetPoolKey()) {
			continue
		}
		for _, guid := range bases.Of(o.Offer, w.s.a.GetLabel().GetDataset()) {
			if having[zfs.GUID(guid)] = o; bases.IsShared(guid) {
				shared = append(shared, zfs.GUID(guid))
			} else {
				unique = append(unique, zfs.GUID(guid))
			}
		}
	}
	for some := range slices.Chunk(append(unique, shared...), stream.MaxHave) {
		if common, err := w.commonWithSource(ctx, some); common != 0 || err != nil {
			return having[common], err
		}
	}
	return adoption.Offer{}, nil
}

// commonWithSource returns the first of some snapshots that the source has, or 0. A stream that the source starts is closed
// unread.
func (w *Worker) commonWithSource(ctx context.Context, have []zfs.GUID) (zfs.GUID, error) {
	a := w.s.a
	asked, cancel := context.WithTimeout(ctx, comparePatience)
	defer cancel()
	p, err := w.cfg.Source.Pull(asked, stream.Request{
		Source: a.GetSource(), Share: a.GetShareId(), Replica: a.GetReplicaId(), Epoch: a.GetEpoch(), Have: have,
		Confidential: w.cfg.PoolEncrypts,
	})
	switch forked, isForked := errors.AsType[*stream.DivergedError](err); {
	case err == nil:
		p.Close()
		return have[0], nil
	case isForked: // the later snapshots are put aside afterwards
		return forked.Common, nil
	case errors.Is(err, stream.ErrNoCommon):
		return 0, nil
	case asked.Err() != nil && ctx.Err() == nil:
		return 0, fmt.Errorf("no answer within %s: %w", comparePatience, stream.ErrUnreachable)
	}
	return 0, err
}
