package replicate

import (
	"errors"
	"iter"
	"math/rand/v2"
	"slices"
	"strings"

	"tarn/agent/inventory"
	"tarn/agent/naming"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/zfs"
)

// A variation is a named change of a state.
type variation struct {
	name  string
	apply func(*state)
}

func asOwner(s *state) {
	s.a.Role, s.a.Established, s.f.marks.Role, s.f.received = tarnv1.Role_ROLE_ACTIVE, true, inventory.RolePrimary, nil
}

func serving(s *state) {
	asOwner(s)
	s.lease, s.held, s.f.ds.ReadOnly, s.f.ds.Mounted, s.export.active = true, true, false, true, true
}

func readableCopy(s *state) {
	s.a.ReplicationType, s.confirmed = tarnv1.ReplicationType_REPLICATION_TYPE_READABLE, true
}

func demoting(s *state) {
	asOwner(s)
	s.a.Role = tarnv1.Role_ROLE_FENCED
}

func markFenced(s *state) {
	s.f.marks.Role, s.f.marks.Epoch, s.f.marks.Op = inventory.RoleFenced, s.a.GetEpoch()+1, s.a.GetOpId()
}

func placeIt(s *state) {
	s.l.place = "p/data"
	s.f.ds.User[zfs.PropSystemdIgnore] = zfs.Property{Value: on, Source: zfs.SourceLocal}
	s.place = placement{granted: true, complete: true, found: s.f.ds.Mountpoint, wanted: s.wantedPath()}
}

func loseDataset(s *state) { s.f.ds, s.f.marks, s.f.versions = nil, inventory.Marks{}, nil }

// situations are the usual ones of a replica. Each is a change of a copy that is up to date, and not readable.
var situations = []variation{
	{"a serving owner", serving},
	{"an owner without a lease", asOwner},
	{"an owner that has got its lease", func(s *state) { asOwner(s); s.lease, s.held = true, true }},
	{"an owner that is writable", func(s *state) { asOwner(s); s.lease, s.held, s.f.ds.ReadOnly = true, true, false }},
	{"a new share", func(s *state) { asOwner(s); s.a.Established, s.a.Epoch, s.f.missed = false, 1, 1 }},
	{"a copy", func(*state) {}},
	{"a readable copy before its mount", readableCopy},
	{"a readable copy before its export", func(s *state) { readableCopy(s); s.f.ds.Mounted = true }},
	{"a readable copy", func(s *state) { readableCopy(s); s.f.ds.Mounted, s.export.active, s.export.readOnly = true, true, true }},
	{"a new copy", func(s *state) { s.f.missed = 1 }},
	{"an owner before its final snapshot", demoting},
	{"an owner after its final snapshot", func(s *state) { demoting(s); s.f.versions[0].Name = "tarn-final-3" }},
	{"a demoted owner", func(s *state) { demoting(s); s.f.versions[0].Name = "tarn-final-3"; markFenced(s) }},
	{"a sealed copy", func(s *state) { s.a.Role, s.a.Seal = tarnv1.Role_ROLE_FENCED, true; markFenced(s) }},
	{"a copy that is deleted", func(s *state) { s.a.Role = tarnv1.Role_ROLE_DELETING }},
	{"a copy that has been destroyed", func(s *state) { s.a.Role, s.f.missed = tarnv1.Role_ROLE_DELETING, 1 }},
}

func fails(k kind) func(*state) {
	return func(s *state) {
		others := s.backoff
		s.backoff = func(tried kind) bool { return tried == k || others(tried) }
	}
}

func lockIt(s *state) {
	s.a.Encrypted, s.f.ds.Name, s.f.ds.Encrypted, s.f.ds.EncryptionRoot = true, "p/d", true, "p/d"
}

// mishaps are the ways in which a situation can be unusual. A dataset with facts.missed is removed after all of them.
var mishaps = []variation{
	{"in place", placeIt},
	{"in place and not claimed", func(s *state) { placeIt(s); s.place.granted = false }},
	{"in place with an outdated claim", func(s *state) { placeIt(s); s.place.complete = false }},
	{"with a mount unit", func(s *state) { placeIt(s); delete(s.f.ds.User, zfs.PropSystemdIgnore) }},
	{"in a tree", func(s *state) { placeIt(s); s.a.GroupId = "g" }},
	{"with children aside", func(s *state) { s.f.carrier = "p/aside" }},
	{"missing", func(s *state) { s.f.missed = 1 }},
	{"destroyed", func(s *state) { s.f.missed = 2 }},
	{"renamed away", func(s *state) { s.f.missed, s.f.away = 1, "p/elsewhere" }},
	{"half put aside", func(s *state) { s.f.moved = &zfs.Dataset{Name: "p/aside"} }},
	{"of another share", func(s *state) { s.f.marks.Share = "other" }},
	{"marked with a later epoch", func(s *state) { s.f.marks.Epoch += 2 }},
	{"marked with an earlier epoch", func(s *state) { s.f.marks.Epoch = 2 }},
	{"marked as a copy", func(s *state) { s.f.marks.Role = inventory.RoleReplica }},
	{"marked as an owner", func(s *state) { s.f.marks.Role = inventory.RolePrimary }},
	{"without the base of its epoch", func(s *state) {
		s.a.Lineage = []*tarnv1.LineageEntry{{Epoch: s.a.GetEpoch(), OwnerReplicaId: "r", BaseGuid: 99}}
	}},
	{"without snapshots", func(s *state) { s.f.versions = nil }},
	{"after the end of a lease", func(s *state) { s.lease, s.held = false, false }},
	{"paused", func(s *state) { s.a.Paused, s.lease = true, false }},
	{"with paused exports", func(s *state) { s.exportsPause = true }},
	{"after a failed revert", func(s *state) { s.revertErr = errNoRevert }},
	{"mounted", func(s *state) { s.f.ds.Mounted = true }},
	{"unmounted", func(s *state) { s.f.ds.Mounted = false }},
	{"with open files", func(s *state) { s.released = false }},
	{"writable", func(s *state) { s.f.ds.ReadOnly = false }},
	{"read-only", func(s *state) { s.f.ds.ReadOnly = true }},
	{"due for a new mount", func(s *state) { s.remount = remountDue }},
	{"with canmount=off", func(s *state) { s.f.ds.CanMount = off }},
	{"without a mountpoint", func(s *state) { s.f.ds.Mountpoint = "" }},
	{"written", func(s *state) { s.f.ds.Written = 5 }},
	{"not mounted since the start", func(s *state) { s.opened = false }},
	{"exported", func(s *state) { s.export = &exportState{active: true, readOnly: s.following()} }},
	{"not exported", func(s *state) { s.export = &exportState{} }},
	{"perhaps exported", func(s *state) { s.export = nil }},
	{"exported elsewhere", func(s *state) { s.export = &exportState{active: true, readOnly: s.following(), at: "/old"} }},
	{"with waiting clients", func(s *state) { s.export = &exportState{waits: true} }},
	{"suspended", func(s *state) { s.a.Suspended = true }},
	{"exported only at its address", func(s *state) { s.a.Exports = &tarnv1.Exports{ServiceOnly: true} }},
	{"not confirmed", func(s *state) { s.confirmed = false }},
	{"with unread properties", func(s *state) { s.props.own = nil }},
	{"with outdated properties", func(s *state) { s.props.outdated = true }},
	{"with other permission properties", func(s *state) { s.props.change.Differing = []string{"acltype"} }},
	{"locked", lockIt},
	{"without its key", func(s *state) { lockIt(s); s.keyErr = errors.New("no key") }},
	{"with a systemd target", func(s *state) { s.target.present, s.a.TargetName = true, "t" }},
	{"with a started target", func(s *state) { s.target, s.a.TargetName = target{present: true, started: "t"}, "t" }},
	{"with a new root mode", func(s *state) { s.a.Root = &tarnv1.RootDirectory{Revision: 2} }},
	{"with half a receive", func(s *state) { s.f.ds.ResumeToken = "t" }},
	{"with a dead token", func(s *state) { s.deadToken = true }},
	{"with half a staged receive", func(s *state) { s.f.staging = &zfs.Dataset{ResumeToken: "t"} }},
	{"with an empty staging dataset", func(s *state) { s.f.staging = &zfs.Dataset{} }},
	{"with a complete staging dataset", func(s *state) { s.f.staging, s.f.arrived = &zfs.Dataset{}, 1 }},
	{"pulling", func(s *state) { s.pulling = true }},
	{"after a pull", func(s *state) { s.pulledIn = s.a.GetEpoch() }},
	{"behind", func(s *state) { s.wantPull = true }},
	{"damaged", func(s *state) { s.damage = errors.New("damaged") }},
	{"without a source", func(s *state) { s.a.Source = nil }},
	{"off-site without a source", func(s *state) { s.a.Source, s.a.Offsite = nil, &tarnv1.Offsite{} }},
	{"on a disk", func(s *state) { s.a.Offsite, s.poolGUID = &tarnv1.Offsite{Local: true, PoolGuid: "7"}, 7 }},
	{"on another disk", func(s *state) { s.a.Offsite, s.poolGUID = &tarnv1.Offsite{Local: true, PoolGuid: "7"}, 8 }},
	{"with a former root", func(s *state) { s.f.formerRoot = "p/former-root" }},
	{"encrypted by its type", func(s *state) { s.a.Encrypted = true }},
	{"with a key directory", func(s *state) { s.hasKeyDir = true }},
	{"from a snapshot nearby", func(s *state) { s.a.CloneSource = &tarnv1.CloneSource{Source: &tarnv1.Source{}, SamePool: true} }},
	{"from a snapshot far away", func(s *state) { s.a.CloneSource = &tarnv1.CloneSource{Source: &tarnv1.Source{}} }},
	{"from a lost snapshot", func(s *state) { s.a.CloneSource = &tarnv1.CloneSource{} }},
	{"to be put aside", func(s *state) { s.a.SetAside = true }},
	{"with a sealed head", func(s *state) { s.f.versions = append(s.f.versions, version(2, naming.DivergentPrefix+"2", 0)) }},
	{"with another tool's snapshot", func(s *state) { s.f.versions = append(s.f.versions, version(3, "daily", 0)) }},
	{"with an orphan below", func(s *state) { s.a.KeepUnsent, s.orphanBelow = true, true }},
	{"before the check of its removal", func(s *state) { s.a.RemovalCheck = &tarnv1.RemovalCheck{} }},
	{"after the check of its removal", func(s *state) { s.a.RemovalCheck = &tarnv1.RemovalCheck{Passed: true} }},
	{"after an outdated check", func(s *state) { s.a.RemovalCheck = &tarnv1.RemovalCheck{Passed: true, Challenge: 5} }},
	{"with a failing claim", fails(doClaim)},
	{"with a failing unexport", fails(doUnexport)},
	{"with a failing unmount", fails(doUnmount)},
	{"with a failing snapshot", fails(doFinal)},
	{"with a failing mark", fails(doMark)},
	{"with a failing target", fails(doStopTarget)},
	{"with a failing key", fails(doLoadKey)},
	{"with failing properties", fails(doProperties)},
}

// varied returns a situation with some mishaps, and its description.
func varied(situation variation, some ...variation) (*state, func() string) {
	s := stateFor(tarnv1.Role_ROLE_SECONDARY, 3, inventory.Marks{Role: inventory.RoleReplica, Epoch: 3}, nil)
	s.l, s.f.ds.User = layout{pool: "p", base: "tarn", share: "s", replica: "r"}, map[string]zfs.Property{}
	s.a.ReplicationType, s.target.stopped = tarnv1.ReplicationType_REPLICATION_TYPE_DR, false
	all := append([]variation{situation}, some...)
	for _, v := range all {
		v.apply(s)
	}
	if s.f.missed > 0 {
		loseDataset(s)
	}
	return s, func() string {
		var names []string
		for _, v := range all {
			names = append(names, v.name)
		}
		return strings.Join(names, ", ")
	}
}

// manyStates yields each situation with no mishap, with each one, with each pair, and with random triples.
func manyStates(r *rand.Rand) iter.Seq2[*state, func() string] {
	const triples = 2000
	choices := [][]variation{nil}
	for i, first := range mishaps {
		choices = append(choices, []variation{first})
		for _, second := range mishaps[i+1:] {
			choices = append(choices, []variation{first, second})
		}
	}
	for range triples {
		choices = append(choices, []variation{mishaps[r.IntN(len(mishaps))], mishaps[r.IntN(len(mishaps))], mishaps[r.IntN(len(mishaps))]})
	}
	slices.SortStableFunc(choices, func(a, b []variation) int { return len(a) - len(b) })
	return func(yield func(*state, func() string) bool) {
		for _, some := range choices {
			for _, situation := range situations {
				if !yield(varied(situation, some...)) {
					return
				}
			}
		}
	}
}
