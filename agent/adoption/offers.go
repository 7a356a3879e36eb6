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
// the offer that has a snapshot in common with its source. So the cluster never names a dataset there.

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

// Bases tells from which snapshots the offers of one pool may continue. Datasets that were received from one template
// have old snapshots in common, which say nothing about whose copy they are.
type Bases struct{ holders map[uint64]int }

// BasesOf counts the offers that have each snapshot.
func BasesOf(offers []*tarnv1.Offer) Bases {
	b := Bases{map[uint64]int{}}
	for _, o := range offers {
		for _, guid := range o.GetGuids() {
			b.holders[guid]++
		}
	}
	return b
}

// IsShared reports whether several offers have a snapshot.
func (b Bases) IsShared(guid uint64) bool { return b.holders[guid] > 1 }

// Of returns the snapshots from which an offer may continue as the copy of a source, whose name lacks its pool. The
// older half counts only if the offer's name ends with the source's, and no other offer has them.
func (b Bases) Of(o *tarnv1.Offer, source string) []uint64 {
	all := o.GetGuids()
	newer, older := all[:(len(all)+1)/2], all[(len(all)+1)/2:]
	if !strings.HasSuffix(o.GetFormerDataset(), "/"+source) {
		return newer
	}
	return slices.Concat(newer, slices.DeleteFunc(slices.Clone(older), b.IsShared))
}

// PlanOffers finds the offer of each source dataset. versions are those of the sources, by name.
func PlanOffers(q *tarnv1.OfferPlanQuestion, sources []zfs.Dataset, versions map[string][]zfs.Version) *tarnv1.OfferPlan {
	plan, used, having := &tarnv1.OfferPlan{Continued: map[string]string{}}, map[*tarnv1.Offer]bool{}, map[zfs.GUID][]*tarnv1.Offer{}
	for _, o := range q.GetOffers() {
		for _, guid := range o.GetGuids() {
			having[zfs.GUID(guid)] = append(having[zfs.GUID(guid)], o)
		}
	}
	bases := BasesOf(q.GetOffers())
	for _, d := range sources {
		var related []*tarnv1.Offer
		_, name, _ := strings.Cut(d.Name, "/")
		for _, v := range slices.Backward(versions[d.Name]) {
			isOther := func(o *tarnv1.Offer) bool { return !slices.Contains(bases.Of(o, name), uint64(v.GUID)) }
			related = append(related, slices.DeleteFunc(slices.Clone(having[v.GUID]), isOther)...)
		}
		raw := hasOwnKey(d) || d.Encrypted && q.GetSource().GetBackup()
		i := slices.IndexFunc(related, func(o *tarnv1.Offer) bool { return !used[o] && OfferFits(o, raw, q.GetSource().GetPoolKey()) })
		if i < 0 {
			plan.SentAgain = append(plan.SentAgain, d.Name)
			continue
		}
		plan.Continued[d.Name], used[related[i]] = related[i].GetFormerDataset(), true
	}
	for _, o := range q.GetOffers() {
		if !used[o] {
			plan.Unused = append(plan.Unused, o.GetFormerDataset())
		}
	}
	return plan
}
