package stream

import (
	"context"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"
	"google.golang.org/protobuf/proto"

	"tarn/internal/loop"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/zfs"
)

// Seen is a source's latest report about its newest snapshot.
type Seen struct {
	Epoch   uint64
	GUID    zfs.GUID
	Created time.Time // by the source's clock; for display
	// AsOf is the latest instant at which the source's live data are known to
	// have been equal to the snapshot, on this host's monotonic clock. Zero: never.
	AsOf  time.Time
	Dirty int64 // bytes written since; -1 unknown
	// Resynced is Head.Resynced.
	Resynced map[string]uint64
	// Properties is the serial of the share's properties; 0 unknown.
	Properties uint64
	// RollCall changes when the source wants to know which snapshots its receivers have.
	RollCall uint64
	// Apart is Head.Apart, and Final is Head.Frozen.
	Apart, Final bool
}

// FeedConfig configures a Feed. Client and Logger are required.
type FeedConfig struct {
	Client *Client
	Logger *slog.Logger
	// Pledge answers a question of a source host and its machine.
	Pledge func(host, machine string, q Question) bool
}

// Feed keeps one long poll per source host, for all shares that are followed
// there. Safe for concurrent use.
type Feed struct {
	cfg FeedConfig

	mu    sync.Mutex
	hosts map[string]*hostFeed
	stops stops
	wake  chan struct{} // signals Run that a host may need a polling goroutine
}

type hostFeed struct {
	source    *tarnv1.Source
	followers map[string]map[*Following]struct{} // by source replica
	running   bool
	rtt       time.Duration // of the last poll, minus the time that the source held it; 0 if unknown
	// heads is the host's latest report by source replica, including replicas without followers.
	heads map[string]*Seen
}

// Following is a subscription to one source replica.
type Following struct {
	feed    *Feed
	host    *hostFeed
	replica string
	notify  func()
}

// NewFeed validates cfg and returns a Feed. Polling starts with Run.
func NewFeed(cfg FeedConfig) (*Feed, error) {
	if cfg.Client == nil || cfg.Logger == nil {
		return nil, fmt.Errorf("feed needs client and logger: %w", zfs.ErrInvalid)
	}
	return &Feed{cfg: cfg, hosts: map[string]*hostFeed{}, stops: newStops(), wake: make(chan struct{}, 1)}, nil
}

// Follow subscribes to a source replica, whose head may already be known. notify is called, with no
// lock held, after each answer that reports a new snapshot. It must not block.
func (f *Feed) Follow(src *tarnv1.Source, notify func()) *Following {
	f.mu.Lock()
	h, ok := f.hosts[src.GetHostId()]
	if !ok {
		h = &hostFeed{followers: map[string]map[*Following]struct{}{}, heads: map[string]*Seen{}}
		f.hosts[src.GetHostId()] = h
	}
	fo := &Following{feed: f, host: h, replica: src.GetReplicaId(), notify: notify}
	h.source = proto.CloneOf(src)
	if h.followers[fo.replica] == nil {
		h.followers[fo.replica] = map[*Following]struct{}{}
	}
	h.followers[fo.replica][fo] = struct{}{}
	f.mu.Unlock()
	loop.Wake(f.wake)
	return fo
}

// RoundTrips returns the round-trip time of the last poll to each polled host. It includes network and
// processing time, but not the time that the source waited for a change.
func (f *Feed) RoundTrips() map[string]time.Duration {
	f.mu.Lock()
	defer f.mu.Unlock()
	all := make(map[string]time.Duration, len(f.hosts))
	for id, h := range f.hosts {
		if h.rtt > 0 {
			all[id] = h.rtt
		}
	}
	return all
}

// Stop cancels the subscription.
func (fo *Following) Stop() {
	fo.feed.mu.Lock()
	defer fo.feed.mu.Unlock()
	h := fo.host
	delete(h.followers[fo.replica], fo)
	if len(h.followers[fo.replica]) == 0 {
		delete(h.followers, fo.replica)
	}
}

// Seen returns the source's latest report. ok is false if there is none yet, or if the source has
// stopped serving this replica. A source with many replicas reports that up to 3 s late.
func (fo *Following) Seen() (s Seen, ok bool) {
	fo.feed.mu.Lock()
	defer fo.feed.mu.Unlock()
	if known := fo.host.heads[fo.replica]; known != nil {
		return *known, true
	}
	return Seen{}, false
}

// Run polls until ctx ends, which is the only error it returns.
func (f *Feed) Run(ctx context.Context) error {
	g, ctx := errgroup.WithContext(ctx)
	for {
		select {
		case <-f.wake:
			for _, host := range f.claimIdleHosts() {
				g.Go(func() error { f.follow(ctx, host); return nil })
			}
		case <-ctx.Done():
			_ = g.Wait()
			return ctx.Err()
		}
	}
}

// claimIdleHosts returns the hosts that have no polling goroutine, and marks them as running.
func (f *Feed) claimIdleHosts() []string {
	f.mu.Lock()
	defer f.mu.Unlock()
	var hosts []string
	for id, h := range f.hosts {
		if !h.running {
			h.running = true
			hosts = append(hosts, id)
		}
	}
	return hosts
}

// follow polls one host until it has no followers left or ctx ends.
func (f *Feed) follow(ctx context.Context, host string) {
	req := headsBody{MaxWait: maxPollWait.Milliseconds()}
	failures, asked := 0, time.Time{}
	for ctx.Err() == nil {
		src, ok := f.followedSource(host)
		if !ok {
			return
		}
		begun := time.Now()
		a, err := f.cfg.Client.poll(ctx, src, req)
		if err != nil {
			if failures++; time.Since(asked) < time.Minute {
				failures = min(failures, 2) // a source that restarts needs the next pledge soon
			}
			req.Boot, req.Pledges = 0, nil
			f.cfg.Logger.Debug("poll heads", "host", host, "err", err)
			_ = loop.Backoff(ctx, failures-1)
			continue
		}
		if failures = 0; a.Ticket != nil {
			asked = time.Now()
		}
		f.dispatch(host, a, begun, time.Now())
		req.Boot, req.Since, req.Pledges = a.Boot, a.Generation, f.pledge(host, a.Ticket)
	}
}

func (f *Feed) followedSource(host string) (src *tarnv1.Source, ok bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	h := f.hosts[host]
	if len(h.followers) == 0 {
		delete(f.hosts, host)
		return nil, false
	}
	return h.source, true
}

// dispatch records an answer and notifies the followers of the replicas that changed. It adds the
// round-trip time, without the time that the source held the request, to every age.
func (f *Feed) dispatch(host string, a headsAnswer, begun, now time.Time) {
	var woken []*Following
	f.mu.Lock()
	h := f.hosts[host]
	f.stops.take(host, a)
	h.rtt = max(0, now.Sub(begun)-time.Duration(a.Held))
	for _, replica := range h.take(a, now.Add(-h.rtt)) {
		woken = slices.AppendSeq(woken, maps.Keys(h.followers[replica]))
	}
	f.mu.Unlock()
	for _, fo := range woken {
		fo.notify()
	}
}

// take records an answer whose ages are relative to the time at. It returns the replicas that have a
// new snapshot or instant, changed properties, a roll call, or a newly served resync.
func (h *hostFeed) take(a headsAnswer, at time.Time) (news []string) {
	listed := make(map[string]bool, len(a.Heads))
	for _, w := range a.Heads {
		listed[w.Replica] = true
		if h.update(w, at) {
			news = append(news, w.Replica)
		}
	}
	if !a.Full && a.CommonAge < 0 {
		return news
	}
	common := at.Add(-time.Duration(a.CommonAge))
	for replica, s := range h.heads {
		switch {
		case listed[replica]:
		case a.Full:
			delete(h.heads, replica)
		case common.After(s.AsOf):
			s.Dirty, s.AsOf = 0, common
		default:
			s.Dirty = 0
		}
	}
	return news
}

// update records one head and reports whether its followers must be notified.
func (h *hostFeed) update(w wireHead, at time.Time) bool {
	old := h.heads[w.Replica]
	s := &Seen{
		Epoch: w.Epoch, GUID: w.GUID, Created: w.Created, Dirty: w.Dirty, Resynced: w.Resynced, Properties: w.Properties, RollCall: w.RollCall,
		Apart: w.Apart, Final: w.Final,
	}
	if w.Age >= 0 {
		s.AsOf = at.Add(-time.Duration(w.Age))
	}
	h.heads[w.Replica] = s
	if old == nil || old.GUID != s.GUID || old.Epoch != s.Epoch {
		return true
	}
	if s.AsOf.Before(old.AsOf) {
		s.AsOf = old.AsOf // AsOf never moves backwards for the same snapshot
	}
	if old.Apart != s.Apart || old.Final != s.Final {
		return true
	}
	return !maps.Equal(old.Resynced, s.Resynced) || old.Properties != s.Properties || old.RollCall != s.RollCall
}
