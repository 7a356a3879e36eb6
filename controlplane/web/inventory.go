package web

import (
	"cmp"
	"slices"
	"sync/atomic"

	"tarn/internal/display"
	tarnv1 "tarn/proto/tarn/v1"
)

// inventory holds the facts of the overview that do not depend on its query.
type inventory struct {
	// worst is the first page of all shares. shares counts all of them by tone.
	worst  paged[*shareRow]
	shares map[tone]int
	// transfers are the largest running ones, and moreTransfers counts the others.
	transfers     []*replicaRow
	moreTransfers int
	// hosts are sorted with the worst state first, and then by name.
	hosts []*hostRow
	// complete is false if the policy hides shares or replicas.
	complete bool
	// overview is the last overview without a query that was made of this inventory.
	overview atomic.Pointer[overview]
}

func (v *visit) inventory() (*inventory, error) {
	return shared(v, &v.inventories, v.consistency().String(), func() (*inventory, error) {
		inv := &inventory{shares: map[tone]int{}, complete: v.May("share:list") && v.May("share_replica:list")}
		list, err := v.listShares(&tarnv1.ListSharesRequest{Limit: rowsPerPage})
		if err != nil {
			return nil, err
		}
		for _, c := range list.GetConditions() {
			inv.shares[toneOf(c.GetCondition())] = int(c.GetShares())
		}
		inv.worst.total = int(list.GetTotal())
		if inv.worst.Rows, err = v.shareRows(list.GetShares()); err != nil {
			return nil, err
		}
		if inv.transfers, inv.moreTransfers, err = v.transfers(); err != nil {
			return nil, err
		}
		inv.hosts, err = v.listHosts()
		return inv, err
	})
}

// transfers returns the copies that receive the largest streams, and the number of the other streams.
func (v *visit) transfers() (rows []*replicaRow, more int, err error) {
	if v.Stale {
		return nil, 0, nil
	}
	replicas, err := v.listReplicas(&tarnv1.ListReplicasRequest{Receiving: true})
	if err != nil {
		return nil, 0, err
	}
	replicas = slices.DeleteFunc(replicas, func(r *tarnv1.Replica) bool { return r.GetObserved().GetTransfer() == nil })
	slices.SortStableFunc(replicas, func(a, b *tarnv1.Replica) int {
		return cmp.Compare(b.GetObserved().GetTransfer().GetExpectedBytes(), a.GetObserved().GetTransfer().GetExpectedBytes())
	})
	replicas, more = first(replicas, maxTransfers)
	shares, err := v.sharesOf(replicas)
	for _, r := range replicas {
		if i := slices.IndexFunc(shares, func(s *tarnv1.Share) bool { return s.GetId() == r.GetShareId() }); i >= 0 {
			rows = append(rows, v.replicaRow(v.shareRow(shares[i], nil), r))
		}
	}
	return rows, more, err
}

// queriedShares returns the page of shares that the query's parameters "q" and "page" select.
func (v *visit) queriedShares(inv *inventory) (paged[*shareRow], error) {
	p, search := inv.worst, v.Query("q")
	if search != "" {
		search = display.Printable(search) // the API refuses other text
	}
	for n := v.pageNumber(p.total); search != "" || n > 1; n = v.pageNumber(p.total) {
		list, err := v.listShares(&tarnv1.ListSharesRequest{Search: search, Limit: rowsPerPage, Offset: int32((n - 1) * rowsPerPage)})
		if err != nil {
			return p, err
		}
		p.total = int(list.GetTotal())
		if p.Rows, err = v.shareRows(list.GetShares()); err != nil {
			return p, err
		}
		if v.pageNumber(p.total) >= n { // otherwise the list ends before page n, and its last page is read
			return p.numbered(v, n), nil
		}
	}
	return inv.worst.numbered(v, 1), nil
}
