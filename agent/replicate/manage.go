package replicate

import (
	"path"
	"slices"

	"tarn/agent/adoption"
	"tarn/agent/inventory"
	"tarn/agent/naming"
	"tarn/internal/display"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/zfs"
)

func refuseManaging(u adoption.Obstacle) action {
	return refuse(tarnv1.ReplicaErrorCode_REPLICA_ERROR_CODE_NOT_MANAGEABLE, u)
}

// mustAdopt reports whether the replica must still adopt an existing dataset. Adoption happens only
// once: if the replica has been available, a missing dataset is an error, and an adopted dataset that
// was put aside is replaced like any other.
func (s *state) mustAdopt() bool {
	return s.a.GetManagedFrom() != "" && !s.a.GetEstablished() && s.f.ds == nil && len(s.f.asides) == 0 && !s.newCopy()
}

// newCopy reports whether the copy of a member finds no dataset to adopt, so that it is sent in full.
func (s *state) newCopy() bool { return s.isMemberCopy() && s.f.former == nil }

func (s *state) isMemberCopy() bool { return s.isMember() && s.following() }

func (s *state) marked(m inventory.Marks) bool { return m.Are(s.a.GetReplicaId()) }

func (s *state) terms() adoption.Terms {
	return adoption.Terms{
		Base: s.l.root(), Replica: s.a.GetReplicaId(), Path: s.a.GetPath(), SizeGiB: s.a.GetSizeGib(), InPlace: s.inPlace(), InTree: s.inTree(), Member: s.isMember(), Kind: s.kind(),
		Secondary: s.following(), Encrypted: s.a.GetEncrypted(), PoolKey: s.a.GetPoolKey(), TakesOrphan: s.a.GetTakesOrphan(), Unrelated: s.unrelated,
	}
}

// recorded reports whether recordFormer has completed on the dataset that is to be adopted.
func (s *state) recorded() bool {
	f := s.f.former
	return f.Marks.Share == s.a.GetShareId() && f.Marks.Replica == s.a.GetReplicaId() && f.Local(naming.MarkWas) != ""
}

// adoptionRules returns the rules that adopt an existing dataset: compare it with the source, record its
// properties, unmount it, and only then mark and rename it. Every change before the rename can be
// undone from the record. A dataset in place is not renamed, and an active one stays mounted.
func adoptionRules(s *state) []rule {
	f := s.f.former
	if f == nil {
		return []rule{must(true, refuseManaging(adoption.Missing(s.a.GetManagedFrom())))}
	}
	unfit, staying := s.terms().Check(s.f.former), s.inPlace() && !s.following()
	replaced := s.isMemberCopy() && f.Empty // it is put aside when the copy has arrived, so that its children wait only briefly
	if replaced && unfit == "" && (s.f.arrived == 0 || s.pulling) {
		return slices.DeleteFunc(stagingRules(s), func(r rule) bool { return r.act.kind == doInstallStaging })
	}
	return []rule{
		must(unfit != "", refuseManaging(unfit)),
		must(s.following() && s.a.GetSource() == nil, refuse(tarnv1.ReplicaErrorCode_REPLICA_ERROR_CODE_INTERNAL, errNoSource)),
		must(s.following() && !s.compared && !replaced && !s.replacesRoot(), do(doCompare)),
		// Without a lease, the rules of an active replica would unmount it at once.
		must(staying && !s.lease && !s.isSource(), do(doIdle)),
		must(s.unclaimed(), do(doClaim)),
		must(!s.recorded() && s.kind() == "", do(doRecord)),
		must(s.place.path != "" && inventory.IsLegacyMount(f.Dataset), do(doLeaveLegacy)),
		must(!staying && !f.Volume && (f.Mounted || !s.formerFree), do(doFree)),
		must(true, do(doAdoptDataset)),
	}
}

func nameTaken(name string) adoption.Obstacle {
	return adoption.Obstaclef("dataset %s exists, and is not this replica's: tarn does not touch it. "+
		"Move it away with `zfs rename %s NEW-NAME`, or make the replica anew with --into DATASET", name, display.ShellWord(name))
}

// hasReceivedMarks reports whether the dataset under the replica's name was made from it by zfs send -R or -p.
func (s *state) hasReceivedMarks() bool {
	return s.f.ds != nil && s.f.ds.User[naming.MarkReplica] == zfs.Property{Value: s.l.replica, Source: zfs.SourceReceived}
}

func receivedMarks(l layout) adoption.Obstacle {
	return adoption.Obstaclef("dataset %s was received from another pool, and may be an old copy: tarn does not touch it. "+
		"If it has the present data, as after a move to new disks, run on this host as root: tarn setup --reclaim %s", l.dataset(), display.ShellWord(l.pool))
}

// releaseRules returns the rules that give a replica's dataset back: unexport and unmount it, remove
// tarn's holds, rename it to its former name, and restore its properties.
func releaseRules(s *state) []rule {
	f, from := &s.f, s.nameAfterRelease()
	mine := f.ds != nil && s.marked(f.marks)
	under := f.former != nil && s.marked(f.former.Marks)
	taken := f.former != nil && !under
	stays := s.staysMounted()
	return []rule{
		must(s.inPlace() && f.away != "", refuse(tarnv1.ReplicaErrorCode_REPLICA_ERROR_CODE_DATASET_MISSING, renamedAway{f.away, s.l.dataset()})),
		must(mine && s.unclaimed(), do(doClaim)),
		must(mine && s.reachable(), do(doUnexport)),
		must(mine && s.open() && !stays, do(doUnmount)),
		must(mine && s.token() && !s.isSource(), do(doAbort)),
		must(mine && !s.untied && (!stays || f.marks.Role != ""), do(doUntie)),
		must(mine && from != "" && taken, refuseManaging(adoption.Obstaclef("the name %s is taken: rename that dataset, then the share's can have it back", from))),
		must(mine && from != "" && f.orphan, refuseManaging(adoption.Obstaclef("%s does not exist any more: create it, then %s can be put back", path.Dir(from), from))),
		must(mine || under, do(doGiveBack)),
		must(s.stagingToken(), do(doAbortStaging)),
		must(f.staging != nil, do(doDropStaging)),
		must(true, do(doGone)),
	}
}

// nameAfterRelease returns the name that the dataset gets back, or "" if it keeps its name.
func (s *state) nameAfterRelease() string {
	if s.inPlace() {
		return ""
	}
	return s.a.GetManagedFrom()
}

// unadopted reports whether an existing snapshot has yet to be renamed to a user's snapshot.
func (s *state) unadopted() bool {
	for _, x := range s.a.GetSnapshots() {
		if _, taken := s.f.versions.Named(naming.UserPrefix + x.GetSnapshotId()); s.adopts(x) && !taken {
			return true
		}
	}
	return false
}

// staysMounted reports whether a dataset is given back without an unmount: that of the active replica in place, or one
// whose adoption did not end.
func (s *state) staysMounted() bool {
	return s.inPlace() && (s.f.marks.Role == inventory.RolePrimary || s.f.marks.Role == "") || s.isSource()
}
