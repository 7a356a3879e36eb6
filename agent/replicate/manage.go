package replicate

import (
	"fmt"
	"path"
	"slices"
	"strings"

	"tarn/agent/naming"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/zfs"
)

// unmanageable is an error that keeps a dataset from being adopted or given back until an operator
// acts. Its text includes the remedy. Two values with the same text are equal errors.
type unmanageable string

// Error implements error.
func (u unmanageable) Error() string { return string(u) }

func unfitf(format string, args ...any) unmanageable {
	return unmanageable(fmt.Sprintf(format, args...))
}

func refuseManaging(u unmanageable) action {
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

// marked reports whether m belongs to this replica, including marks that restore is removing.
func (s *state) marked(m marks) bool {
	id := s.a.GetReplicaId()
	return m.replica == id || m.replica == naming.ReleasedPrefix+id
}

// recorded reports whether recordFormer has completed on the dataset that is to be adopted.
func (s *state) recorded() bool {
	f := s.f.former
	return f.marks.share == s.a.GetShareId() && f.marks.replica == s.a.GetReplicaId() && f.ds.Local(naming.MarkWas) != ""
}

// adoptionRules returns the rules that adopt an existing dataset: compare it with the source, record its
// properties, unmount it, and only then mark and rename it. Every change before the rename can be
// undone from the record. A dataset in place is not renamed, and an active one stays mounted.
func adoptionRules(s *state) []rule {
	f := s.f.former
	if f == nil {
		return []rule{must(true, refuseManaging(nothingThere(s.a.GetManagedFrom())))}
	}
	unfit, staying := s.adoptionObstacle(), s.inPlace() && !s.following()
	replaced := s.isMemberCopy() && f.empty // it is put aside when the copy has arrived, so that its children wait only briefly
	if replaced && unfit == "" && (s.f.arrived == 0 || s.pulling) {
		return slices.DeleteFunc(stagingRules(s), func(r rule) bool { return r.act.kind == doInstallStaging })
	}
	return []rule{
		must(unfit != "", refuseManaging(unfit)),
		must(s.following() && s.a.GetSource() == nil, refuse(tarnv1.ReplicaErrorCode_REPLICA_ERROR_CODE_INTERNAL, errNoSource)),
		must(s.following() && !s.compared && !replaced, do(doCompare)),
		// Without a lease, the rules of an active replica would unmount it at once.
		must(staying && !s.lease, do(doIdle)),
		must(s.unclaimed(), do(doClaim)),
		must(!s.recorded(), do(doRecord)),
		must(s.place.path != "" && legacyMount(f.ds), do(doLeaveLegacy)),
		must(!staying && (f.ds.Mounted || !s.formerFree), do(doFree)),
		must(true, do(doAdoptDataset)),
	}
}

func nameTaken(name string) unmanageable {
	return unfitf("dataset %s exists, and is not this replica's: tarn does not touch it. Rename it, or make the replica anew with --into DATASET", name)
}

// hasReceivedMarks reports whether the dataset under the replica's name was made from it by zfs send -R or -p.
func (s *state) hasReceivedMarks() bool {
	return s.f.ds != nil && s.f.ds.User[naming.MarkReplica] == zfs.Property{Value: s.l.replica, Source: zfs.SourceReceived}
}

func receivedMarks(l layout) unmanageable {
	return unfitf("dataset %s was received from another pool, and may be an old backup: tarn does not touch it. "+
		"If it has the present data, as after a move to new disks, run on this host as root: tarn setup --reclaim %s", l.dataset(), shellQuote(l.pool))
}

func nothingThere(name string) unmanageable {
	return unfitf("dataset %s does not exist on this host: name one that does, or unmanage this", name)
}

// adoptionObstacle returns the reason why the dataset cannot be adopted, or "" if it can.
func (s *state) adoptionObstacle() unmanageable {
	f, root := s.f.former, s.l.root()
	d := &f.ds
	switch {
	case !strings.HasPrefix(d.Name, s.l.pool+"/"):
		return unfitf("dataset %s is not on pool %s: name a dataset below the pool", d.Name, s.l.pool)
	case d.Name == root || strings.HasPrefix(d.Name, root+"/") && !s.adoptsOrphan():
		return unfitf("dataset %s is where tarn keeps its own: rename it to a place outside of %s first", d.Name, root)
	case strings.HasPrefix(root, d.Name+"/"):
		return unfitf("dataset %s contains %s, where tarn keeps its own: adopt one that does not", d.Name, root)
	case f.marks.replica != "" && !s.marked(f.marks) && !s.adoptsOrphan():
		return unfitf("dataset %s carries the marks of replica %s, and may be the backup of another share: name another dataset, for a copy with --into. "+
			"Only if `tarn replica show %[2]s` does not find it, remove its tarn: properties", d.Name, f.marks.replica)
	case s.isMemberCopy() && Excluded(*d):
		return unfitf("dataset %s has %s=on, and tarn leaves it alone: exclude its namesake on the active host, too, or rename one of them", d.Name, naming.Exclude)
	case f.volume:
		return unfitf("%s is no file system: tarn shares file systems, volumes it leaves alone", d.Name)
	case f.below != "" && !s.inTree():
		return unfitf("dataset %s has others below it, %s for one: `tarn replicate -r` takes the whole tree", d.Name, f.below)
	case strings.HasPrefix(d.Origin, root+"/"):
		return unfitf("dataset %s is a clone of %s, which is a share's own: make a share of that snapshot instead (tarn share create --snapshot), or adopt a copy (zfs send | zfs receive)", d.Name, d.Origin)
	case d.Origin != "" && !s.inTree():
		return unfitf("dataset %s is a clone of %s: promote it first (zfs promote)", d.Name, d.Origin)
	case legacyMount(*d) && (!s.inPlace() || s.a.GetPath() == ""):
		return unfitf("dataset %s is mounted from /etc/fstab or by hand (mountpoint=legacy): unmount it (umount) and take it out of there", d.Name)
	case s.inPlace() && f.inFstab:
		return unfitf("dataset %s is in /etc/fstab, which would mount it at boot although another host may have taken over: take it out of there", d.Name)
	case d.ResumeToken != "":
		return unfitf("dataset %s is half received: finish that, or drop it (zfs receive -A)", d.Name)
	case s.keyObstacle() != "":
		return s.keyObstacle()
	case s.unrelated:
		return unfitf("dataset %s has no snapshot in common with the share's active replica: replicate it first, or create the replica without it", d.Name)
	}
	return s.tooSmall()
}

// adoptsOrphan reports whether the dataset to adopt belongs to a replica that the cluster does not
// know, as after a restore of the control plane.
func (s *state) adoptsOrphan() bool {
	f := s.f.former
	return f.stray && s.inPlace() || s.a.GetTakesOrphan() && path.Dir(f.ds.Name) == s.l.root() && f.marks.replica != "" && (f.marks.replica == path.Base(f.ds.Name) || s.marked(f.marks))
}

// keyObstacle returns the reason why the dataset's encryption prevents its adoption, or "". The
// encryption must match the share's type, and an encrypted dataset must be its own encryption root,
// because one that inherits its key cannot be renamed out of that root.
func (s *state) keyObstacle() unmanageable {
	f, encrypted := s.f.former, s.a.GetEncrypted()
	switch {
	case f.keyRoot == "" && encrypted:
		return unfitf("dataset %s is not encrypted, and the share's type asks for it (tarn:encryption): choose another type", f.ds.Name)
	case f.keyRoot != "" && f.keyRoot != f.ds.Name:
		return unfitf("dataset %s inherits the key of %s: give it one of its own first (zfs change-key)", f.ds.Name, f.keyRoot)
	case f.keyRoot != "" && !encrypted:
		return unfitf("dataset %s is encrypted: choose a share type with tarn:encryption. `tarn replicate` without --type makes one", f.ds.Name)
	case f.locked && !s.following():
		return unfitf("the key of dataset %s is not loaded: load it first (zfs load-key)", f.ds.Name)
	}
	return ""
}

func (s *state) tooSmall() unmanageable {
	d, size := &s.f.former.ds, s.a.GetSizeGib()
	if s.following() || size == 0 || d.Used <= size*gib {
		return ""
	}
	return unfitf("dataset %s uses %d GiB, more than the %d GiB asked for: unmanage this and name a larger size, or none",
		d.Name, ceilGiB(d.Used), size)
}

// releaseRules returns the rules that give a replica's dataset back: unexport and unmount it, remove
// tarn's holds, rename it to its former name, and restore its properties.
func releaseRules(s *state) []rule {
	f, from := &s.f, s.nameAfterRelease()
	mine := f.ds != nil && s.marked(f.marks)
	under := f.former != nil && s.marked(f.former.marks)
	taken := f.former != nil && !under
	// The active replica in place, and a dataset whose adoption did not end, stay mounted.
	stays := s.inPlace() && (f.marks.role == rolePrimary || f.marks.role == "")
	return []rule{
		must(s.inPlace() && f.away != "", refuse(tarnv1.ReplicaErrorCode_REPLICA_ERROR_CODE_DATASET_MISSING, renamedAway{f.away, s.l.dataset()})),
		must(mine && s.unclaimed(), do(doClaim)),
		must(mine && s.reachable(), do(doUnexport)),
		must(mine && s.open() && !stays, do(doUnmount)),
		must(mine && s.token(), do(doAbort)),
		must(mine && !s.untied && (!stays || f.marks.role != ""), do(doUntie)),
		must(mine && from != "" && taken, refuseManaging(unfitf("the name %s is taken: rename that dataset, then the share's can have it back", from))),
		must(mine && from != "" && f.orphan, refuseManaging(unfitf("%s does not exist any more: create it, then %s can be put back", path.Dir(from), from))),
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
