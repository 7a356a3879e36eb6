package retention

import (
	"maps"
	"math"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"tarn/agent/naming"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/zfs"
)

// forever is the longest ListedSnapshot.keep_seconds.
const forever = math.MaxUint32 * time.Second

// List describes the versions of a dataset, and says how long retention keeps each snapshot. Recent snapshots and
// bases do not count as kept. Nor do those with a hold or a clone, which ZFS itself refuses to destroy.
func (p *Pruner) List(a *tarnv1.Assignment, versions zfs.History) *tarnv1.SnapshotList {
	in := p.inputFromAssignment(a, versions, nil, p.now(versions))
	in.inherited = nil                                           // an inheritance ends with the drain, so only pins count
	in.policy.withSource = in.policy.withSource && !in.following // the active replica lists those snapshots
	out, listed := &tarnv1.SnapshotList{Awaited: map[string]*tarnv1.StateList{}}, map[zfs.GUID]*tarnv1.ListedSnapshot{}
	for _, v := range versions {
		if v.Kind != zfs.KindSnapshot {
			out.Bookmarks = append(out.Bookmarks, uint64(v.GUID))
			continue
		}
		s := &tarnv1.ListedSnapshot{Guid: uint64(v.GUID), TakenAt: v.Creation.Unix()}
		if !isPeriodic(v.Name) {
			s.Name = v.Name
		}
		if len(in.ownerReasons(v)) > 0 {
			keepFor(s, forever, 0, nil)
		}
		out.Snapshots, listed[v.GUID] = append(out.Snapshots, s), s
	}
	in.listRules(a.GetKeep().GetRules(), listed)
	in.listPrefixes(a.GetKeep().GetPrefixes(), listed)
	for repeat, first := range p.originals(versions.Snapshots()) {
		listed[repeat].SameFilesAs = uint64(first)
	}
	for _, pin := range a.GetPins() {
		if inForce(pin.GetUntil(), in.now) {
			keepFor(listed[zfs.GUID(pin.GetGuid())], forever, 0, pin.GetUntil())
		}
	}
	for _, peer := range a.GetPeers() {
		states := &tarnv1.StateList{}
		for _, guid := range slices.Sorted(maps.Keys(awaited([]*tarnv1.Peer{peer}, versions, in.now))) {
			states.KeptGuids = append(states.KeptGuids, uint64(guid))
		}
		out.Awaited[peer.GetReplicaId()] = states
	}
	return out
}

func isPeriodic(name string) bool {
	return naming.IsReplication(name) && !strings.HasPrefix(name, naming.RetiredPrefix)
}

// listRules applies each rule to the listed snapshots, as if a new state had just been taken. Otherwise every rule
// would keep the newest one.
func (in input) listRules(rules []*tarnv1.KeepRule, listed map[zfs.GUID]*tarnv1.ListedSnapshot) {
	now := time.Now()
	snaps := append(in.versions.Snapshots(), zfs.Version{Kind: zfs.KindSnapshot, Name: naming.Replication("", 0, 0, now), Creation: now})
	for guid := range (policy{}).grid(snaps, in.now) { // the newest marked state stays under any policy
		keepFor(listed[guid], max(in.policy.horizon(), 24*time.Hour), 0, nil)
	}
	for _, r := range rules {
		if !inForce(r.GetUntil(), in.now) {
			continue
		}
		alone, rule := in.policy, keepRule{upTo: r.GetUpTo().AsDuration(), every: r.GetEvery().AsDuration()}
		alone.rules = []keepRule{rule}
		for guid := range alone.grid(snaps, in.now) {
			keepFor(listed[guid], rule.upTo, rule.every, r.GetUntil())
		}
	}
}

// listPrefixes applies each rule keep:PREFIX to the listed snapshots.
func (in input) listPrefixes(rules []*tarnv1.KeptPrefix, listed map[zfs.GUID]*tarnv1.ListedSnapshot) {
	for _, r := range rules {
		if !inForce(r.GetUntil(), in.now) {
			continue
		}
		for guid := range (policy{prefixes: []string{r.GetPrefix()}}).named(in.versions) {
			keepFor(listed[guid], forever, 0, r.GetUntil())
		}
	}
}

// keepFor adds one reason to keep s, which may be nil. The reason ends at an age, or at a time if until is set.
func keepFor(s *tarnv1.ListedSnapshot, age, slot time.Duration, until *timestamppb.Timestamp) {
	if s == nil {
		return
	}
	if until != nil {
		age = min(age, until.AsTime().Sub(time.Unix(s.GetTakenAt(), 0)))
	}
	if seconds := uint32(slot / time.Second); s.GetName() == "" && (s.GetKeepSeconds() == 0 || seconds < s.GetSlotSeconds()) {
		s.SlotSeconds = seconds
	}
	s.KeepSeconds = max(s.GetKeepSeconds(), uint32(min(max(age, time.Second), forever)/time.Second))
}

func inForce(until *timestamppb.Timestamp, now time.Time) bool {
	return until == nil || now.Before(until.AsTime())
}

// inherited returns the snapshots that an assignment's pins and inheritance keep.
func inherited(a *tarnv1.Assignment, versions zfs.History, now time.Time) map[zfs.GUID]bool {
	set := map[zfs.GUID]bool{}
	for _, pin := range a.GetPins() {
		if inForce(pin.GetUntil(), now) {
			set[zfs.GUID(pin.GetGuid())] = true
		}
	}
	for _, v := range versions {
		if i := a.GetInheritance(); i != nil && (naming.IsForeign(v.Name) || !v.Creation.After(i.GetUpTo().AsTime())) {
			set[v.GUID] = true
		}
	}
	return set
}
