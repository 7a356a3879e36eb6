// Package refs puts names in place of the ids in the sentences that people read. It is a client of the API.
package refs

import (
	"cmp"
	"context"
	"strings"
	"time"

	"tarn/controlplane/client"
	"tarn/internal/display"
	tarnv1 "tarn/proto/tarn/v1"
)

// A name is a courtesy, so lookups may take at most patience in each period. Then ids stay. A name is remembered for a period.
const (
	patience = 1500 * time.Millisecond
	period   = 10 * time.Second
)

// Any node answers, since names matter most while no node leads.
const stale = tarnv1.Consistency_CONSISTENCY_STALE

// Actions are those of the policy that lookups need.
var Actions = []string{"share:show", "share:list", "share_replica:show", "share_replica:list", "share_snapshot:show", "share_snapshot:list"}

// Namer looks names up, and remembers them. It is not safe for concurrent use.
type Namer struct {
	api   *client.Client
	known map[string]string
	begun time.Time     // of the period
	spent time.Duration // on its lookups
}

// New returns a Namer that asks api with the rights of its user.
func New(api *client.Client) *Namer { return &Namer{api: api} }

// Sentence returns a text with the results of Ref in place of its ids.
func (n *Namer) Sentence(ctx context.Context, text string) string {
	return display.Named(text, func(id string) string {
		if strings.Contains(text, "host "+id) { // only operators are told such ids
			return n.hostName(ctx, id)
		}
		return n.Ref(ctx, id)
	})
}

func (n *Namer) hostName(ctx context.Context, id string) string {
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	h, _ := n.api.Hosts.GetHost(ctx, &tarnv1.GetRequest{Id: id, Consistency: stale}) // without an answer the id stays
	return cmp.Or(h.GetName(), id)
}

// Ref returns the name by which commands find a share, a replica or a snapshot. If it has none, or that is ambiguous, it
// returns the id.
func (n *Namer) Ref(ctx context.Context, id string) string {
	if time.Since(n.begun) > period {
		n.known, n.begun, n.spent = map[string]string{}, time.Now(), 0
	}
	if ref, ok := n.known[id]; ok {
		return ref
	}
	defer func(begun time.Time) { n.spent += time.Since(begun) }(time.Now())
	ctx, cancel := context.WithTimeout(ctx, patience-n.spent)
	defer cancel()
	ref := n.lookUp(ctx, id)
	if ctx.Err() == nil {
		n.known[id] = ref
	}
	return ref
}

// lookUp treats each failure like a record without a name.
func (n *Namer) lookUp(ctx context.Context, id string) string {
	get := &tarnv1.GetRequest{Id: id, Consistency: stale}
	if r, err := n.api.Replicas.GetReplica(ctx, get); err == nil {
		return n.replicaRef(ctx, r)
	}
	if ref := n.shareRef(ctx, id); ref != id {
		return ref
	}
	if s, err := n.api.Snapshots.GetSnapshot(ctx, get); err == nil && display.Pastable(s.GetName()) {
		all, _ := n.api.Snapshots.ListSnapshots(ctx, &tarnv1.ListSnapshotsRequest{Name: s.GetName(), Consistency: stale})
		return ifOnly(all.GetSnapshots(), id)
	}
	return id
}

func (n *Namer) replicaRef(ctx context.Context, r *tarnv1.Replica) string {
	all, err := n.api.Replicas.ListReplicas(ctx, &tarnv1.ListReplicasRequest{ShareId: r.GetShareId(), Consistency: stale})
	if err != nil {
		return r.GetId()
	}
	ref := display.ReplicaRef(n.shareRef(ctx, r.GetShareId()), r, all.GetReplicas(), r.GetHost() != "")
	alike, err := n.api.Shares.ListShares(ctx, &tarnv1.ListSharesRequest{Name: ref, Consistency: stale})
	if err != nil || len(alike.GetShares()) > 0 { // `tarn promote` would take the share of that name
		return r.GetId()
	}
	return ref
}

func (n *Namer) shareRef(ctx context.Context, id string) string {
	s, err := n.api.Shares.GetShare(ctx, &tarnv1.GetRequest{Id: id, Consistency: stale})
	if err != nil || !display.Pastable(s.GetName()) {
		return id
	}
	all, _ := n.api.Shares.ListShares(ctx, &tarnv1.ListSharesRequest{Name: s.GetName(), Consistency: stale})
	return ifOnly(all.GetShares(), id)
}

type named interface {
	GetId() string
	GetName() string
}

// ifOnly returns the name of the record with an id if a search for that name has found no other, and otherwise the id.
func ifOnly[T named](found []T, id string) string {
	if len(found) == 1 && found[0].GetId() == id {
		return found[0].GetName()
	}
	return id
}
