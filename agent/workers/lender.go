package workers

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"tarn/agent/inventory"
	"tarn/agent/properties"
	"tarn/agent/replicate"
	"tarn/agent/stream"
	"tarn/internal/loop"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/zfs"
)

// lendEvery is the shortest interval at which a lender looks for new states of its dataset. It also rests lendRest times as
// long as that took, so that the lenders of a tree leave a slow pool to its transfers.
const (
	lendEvery = 5 * time.Second
	lendRest  = 20
)

// lender is the driver of a replica that stands for the copy of another share (Offsite.lent_guid). It lets the new
// owner of a recovery pull from that dataset, and changes nothing in it.
type lender struct {
	storage replicate.Engine
	board   *stream.Board
	publish func(*tarnv1.ReplicaReport)
	wake    loop.Signal
	lent    *LentStates

	mu       sync.Mutex
	assigned *tarnv1.Assignment
	dataset  zfs.Dataset // zero until it is found
	report   *tarnv1.ReplicaReport
}

// LentStates has the last state that each lender is to send, by replica. Retention keeps those.
type LentStates struct{ sync.Map }

// All implements replicate.Config.Lent.
func (l *LentStates) All() (states []zfs.GUID) {
	for _, guid := range l.Range {
		states = append(states, guid.(zfs.GUID)) //nolint:forcetypeassert // only Assign stores
	}
	return states
}

// NewLender returns the driver of a replica with Offsite.lent_guid.
func (l *LentStates) NewLender(storage replicate.Engine, board *stream.Board, publish func(*tarnv1.ReplicaReport)) Driver {
	return &lender{storage: storage, board: board, publish: publish, wake: loop.NewSignal(), lent: l}
}

// Worker implements Driver.
func (l *lender) Worker() *replicate.Worker { return nil }

// Assign implements Driver.
func (l *lender) Assign(a *tarnv1.Assignment) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.assigned = a
	l.lent.Store(a.GetReplicaId(), zfs.GUID(a.GetOffsite().GetLentUntil()))
	l.wake.Send()
}

// Report implements Driver.
func (l *lender) Report() *tarnv1.ReplicaReport {
	l.mu.Lock()
	defer l.mu.Unlock()
	return proto.CloneOf(l.report)
}

func (l *lender) current() (*tarnv1.Assignment, zfs.Dataset) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.assigned, l.dataset
}

// Run implements Driver.
func (l *lender) Run(ctx context.Context) error {
	a, _ := l.current()
	defer l.board.Withdraw(a.GetReplicaId())
	defer l.lent.Delete(a.GetReplicaId())
	for {
		begun, rest := time.Now(), lendEvery
		if l.look(ctx); l.Report().GetReady() {
			rest = min(max(lendEvery, lendRest*time.Since(begun)), 2*time.Minute)
		}
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-l.wake:
		case <-time.After(rest):
		}
	}
}

// look announces and reports the dataset's newest snapshot.
func (l *lender) look(ctx context.Context) {
	a, d := l.current()
	d, head, err := l.find(ctx, a, d)
	r := &tarnv1.ReplicaReport{
		ReplicaId: a.GetReplicaId(), ShareId: a.GetShareId(), ObservedRole: a.GetRole(), ObservedEpoch: a.GetEpoch(), Ready: err == nil, HeadGuid: uint64(head.GUID), DirtyBytes: -1,
	}
	if err != nil {
		r.Error = &tarnv1.ReplicaError{Code: tarnv1.ReplicaErrorCode_REPLICA_ERROR_CODE_DATASET_MISSING, Message: err.Error(), Retrying: true}
	} else {
		var hosts []string
		for _, p := range a.GetPeers() {
			hosts = append(hosts, p.GetHostId())
		}
		r.HeadCreatedAt = timestamppb.New(head.Creation)
		l.board.Publish(stream.Head{Share: a.GetShareId(), Replica: a.GetReplicaId(), Epoch: a.GetEpoch(), GUID: head.GUID, Created: head.Creation, Frozen: true, Peers: hosts})
	}
	l.mu.Lock()
	same := proto.Equal(r, l.report)
	l.dataset, l.report = d, r
	l.mu.Unlock()
	if !same {
		l.publish(proto.CloneOf(r))
	}
}

// find returns the dataset to send from, which was last known as known, and the last snapshot to send.
func (l *lender) find(ctx context.Context, a *tarnv1.Assignment, known zfs.Dataset) (zfs.Dataset, zfs.Version, error) {
	guid := cmp.Or(known.GUID, zfs.GUID(a.GetOffsite().GetLentGuid()))
	isLent := func(d zfs.Dataset) bool { return d.GUID == guid }
	d, err := l.search(ctx, cmp.Or(known.Name, a.GetPool()), isLent)
	if d.Name == "" && known.Name != "" { // it may have been put aside
		d, err = l.search(ctx, a.GetPool(), isLent)
	}
	if d.Name == "" {
		return d, zfs.Version{}, cmp.Or(err, fmt.Errorf("pool %s no longer has the copy with the GUID %s", a.GetPool(), guid))
	}
	if until := zfs.GUID(a.GetOffsite().GetLentUntil()); until != 0 {
		return l.findState(ctx, d, until)
	}
	versions, err := l.storage.Versions(ctx, d.Name)
	return d, zfs.History(versions).Newest(), err
}

// findState looks for a snapshot in a dataset and in its origins. A dataset that is put aside becomes a clone of its
// successor, which takes over the snapshots up to the fork.
func (l *lender) findState(ctx context.Context, lent zfs.Dataset, guid zfs.GUID) (zfs.Dataset, zfs.Version, error) {
	share, _ := inventory.Owner(lent)
	for d := lent; d.Name != ""; {
		versions, err := l.storage.Versions(ctx, d.Name)
		if state, kept := zfs.History(versions).Find(guid); kept || err != nil {
			return d, state, err
		}
		origin, _, cloned := strings.Cut(d.Origin, "@")
		if !cloned {
			break
		}
		d, err = l.search(ctx, origin, func(o zfs.Dataset) bool { of, _ := inventory.Owner(o); return o.Name == origin && of == share })
		if err != nil {
			return lent, zfs.Version{}, err
		}
	}
	return lent, zfs.Version{}, fmt.Errorf("%s no longer has the state that was asked for: delete the new share, and recover another state", lent.Name)
}

// search returns the first of tarn's datasets at or below top that fits, or the zero value.
func (l *lender) search(ctx context.Context, top string, fits func(zfs.Dataset) bool) (zfs.Dataset, error) {
	list, err := l.storage.Datasets(ctx, top)
	for _, d := range list {
		if share, _ := inventory.Owner(d); share != "" && fits(d) {
			return d, nil
		}
	}
	return zfs.Dataset{}, err
}

// grant returns the permission of a host to pull every snapshot of the dataset.
func (l *lender) grant(peerHostID string) (stream.Grant, error) {
	a, d := l.current()
	i := slices.IndexFunc(a.GetPeers(), func(p *tarnv1.Peer) bool { return p.GetHostId() == peerHostID })
	if i < 0 || d.Name == "" {
		return stream.Grant{}, fmt.Errorf("host %s recovers nothing from replica %s yet: %w", peerHostID, a.GetReplicaId(), stream.ErrDenied)
	}
	g := stream.Grant{Dataset: d.Name, Epoch: a.GetEpoch(), Raw: d.Encrypted, Flags: inventory.FlagsOf(d), Replicas: []string{a.GetPeers()[i].GetReplicaId()}}
	g.Until, g.LastOnly = zfs.GUID(a.GetOffsite().GetLentUntil()), a.GetOffsite().GetLentWithoutHistory()
	g.Past = func(_ string, _ []zfs.GUID, versions zfs.History) map[zfs.GUID]bool {
		all := map[zfs.GUID]bool{}
		for _, v := range versions {
			all[v.GUID] = true
		}
		return all
	}
	g.Properties = func(ctx context.Context) (stream.Properties, error) {
		all, err := l.storage.AllProperties(ctx, d.Name, false)
		if err != nil {
			return stream.Properties{}, err
		}
		values, _ := properties.Of(all[d.Name])
		return l.board.SetProperties(a.GetReplicaId(), values, properties.ShareQuotas(properties.Described(all[d.Name]), true).String()), nil
	}
	return g, nil
}
