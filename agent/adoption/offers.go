package adoption

import (
	"context"
	"errors"
	"fmt"
	"path"
	"slices"
	"strings"
	"time"

	"tarn/agent/inventory"
	"tarn/agent/naming"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/zfs"
)

// Root on an off-site host offers another tool's copy by moving its datasets below the base. A new replica continues from
// the offer that has a snapshot in common with its source. So the cluster never names a dataset there. If another dataset of
// the source's pool has a later snapshot of that offer, it is the copy of that one.

// offeredBases is how many of an offer's newest snapshots are compared with a source.
const offeredBases = 64

// Offer is an offered dataset.
type Offer struct {
	Name string
	*tarnv1.Offer
}

// ListOffers returns the offered datasets below a base dataset.
func ListOffers(ctx context.Context, e inventory.Engine, base string) ([]zfs.Dataset, error) {
	dir := path.Join(base, inventory.OfferedDir)
	list, err := e.Datasets(ctx, dir)
	if err != nil && !errors.Is(err, zfs.ErrNotExist) {
		return nil, fmt.Errorf("list offered datasets: %w", err)
	}
	return slices.DeleteFunc(list, func(d zfs.Dataset) bool { return path.Dir(d.Name) != dir || d.Local(naming.MarkOffered) == "" }), nil
}

// DescribeOffers adds the snapshots to the result of ListOffers. The members of a group share one listing of them.
func DescribeOffers(ctx context.Context, pool *inventory.Pool, offered []zfs.Dataset) (offers []Offer, err error) {
	if len(offered) == 0 {
		return nil, nil
	}
	dir := path.Dir(offered[0].Name)
	versions, err := pool.Versions(ctx, time.Minute, dir)
	unlisted := func(d zfs.Dataset) bool {
		return d.Local(naming.MarkTaken) != inventory.NoSnapshot && versions.Of[d.Name] == nil
	}
	if slices.ContainsFunc(offered, unlisted) {
		versions, err = pool.Versions(ctx, inventory.Fresh, dir)
	}
	if err != nil {
		return nil, fmt.Errorf("list offered snapshots: %w", err)
	}
	for _, d := range offered {
		o := &tarnv1.Offer{FormerDataset: d.Local(naming.MarkOffered), Encrypted: d.Encrypted, Raw: hasOwnKey(d)}
		guids := zfs.History(versions.Of[d.Name]).GUIDs()
		for _, guid := range guids[:min(len(guids), offeredBases)] {
			o.Guids = append(o.Guids, uint64(guid))
		}
		offers = append(offers, Offer{d.Name, o})
	}
	return offers, nil
}

func hasOwnKey(d zfs.Dataset) bool { return d.Encrypted && d.EncryptionRoot == d.Name }

// OfferFits reports whether an offer can receive the streams of a share. poolKey is Assignment.pool_key.
func OfferFits(o *tarnv1.Offer, raw, poolKey bool) bool {
	return o.GetRaw() == raw && (o.GetEncrypted() || !poolKey)
}

// Bases returns the snapshots from which an offer may continue as the copy of a source. The source's name lacks its pool.
// Datasets that were received from one template have old snapshots in common, so only the newer half counts unless
// the offer's name ends with the source's.
func Bases(o *tarnv1.Offer, source string) []uint64 {
	if strings.HasSuffix(o.GetFormerDataset(), "/"+source) {
		return o.GetGuids()
	}
	return o.GetGuids()[:(len(o.GetGuids())+1)/2]
}

// GUIDs returns the snapshots of an offer, newest first.
func GUIDs(o *tarnv1.Offer) (all []zfs.GUID) {
	for _, guid := range o.GetGuids() {
		all = append(all, zfs.GUID(guid))
	}
	return all
}

// PlanOffers finds the offer of each source dataset. versions are those of the sources, by name. poolHasAny is
// inventory.Pool.HasAny of their pool.
func PlanOffers(
	q *tarnv1.OfferPlanQuestion, sources []zfs.Dataset, versions map[string][]zfs.Version, poolHasAny func([]zfs.GUID) (bool, error),
) (*tarnv1.OfferPlan, error) {
	plan, used, having := &tarnv1.OfferPlan{Continued: map[string]string{}}, map[*tarnv1.Offer]bool{}, map[zfs.GUID][]*tarnv1.Offer{}
	for _, o := range q.GetOffers() {
		for _, guid := range GUIDs(o) {
			having[guid] = append(having[guid], o)
		}
	}
	offerOf := func(d zfs.Dataset) (*tarnv1.Offer, error) {
		_, name, _ := strings.Cut(d.Name, "/")
		raw := hasOwnKey(d) || d.Encrypted && q.GetSource().GetBackup()
		for _, v := range slices.Backward(versions[d.Name]) {
			for _, o := range having[v.GUID] {
				base := slices.Index(Bases(o, name), uint64(v.GUID))
				if base < 0 || used[o] || !OfferFits(o, raw, q.GetSource().GetPoolKey()) {
					continue
				}
				if isOfAnother, err := poolHasAny(GUIDs(o)[:base]); !isOfAnother {
					return o, err
				}
			}
		}
		return nil, nil
	}
	for _, d := range sources {
		switch o, err := offerOf(d); {
		case err != nil:
			return nil, err
		case o == nil:
			plan.SentAgain = append(plan.SentAgain, d.Name)
		default:
			plan.Continued[d.Name], used[o] = o.GetFormerDataset(), true
		}
	}
	for _, o := range q.GetOffers() {
		if !used[o] {
			plan.Unused = append(plan.Unused, o.GetFormerDataset())
		}
	}
	return plan, nil
}
