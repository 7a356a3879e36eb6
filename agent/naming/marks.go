package naming

import (
	"slices"
	"strings"

	"tarn/zfs"
)

// Marks are the ZFS user properties that identify a dataset as tarn's. Only local values count; values
// that were received or inherited describe another dataset.
const (
	MarkShare   = "tarn:share"
	MarkReplica = zfs.PropOwner
	MarkRole    = "tarn:role"
	MarkEpoch   = "tarn:epoch"
	// MarkOp is the promotion that fenced the dataset, or the rebase that is under way.
	MarkOp = "tarn:op"
	// MarkFencedAt is EPOCH:GUID, with the newest snapshot when a demotion last marked the dataset.
	MarkFencedAt = "tarn:fenced-at"
	// MarkPeers lists the replicas that may have pulled from this dataset. It is used to find their
	// holds on engines that cannot list holds.
	MarkPeers = "tarn:peers"
	// MarkBase is the GUID of the snapshot at which a divergent copy forked, or 0 for none.
	MarkBase = "tarn:base"
	// MarkFlags holds the flags of the streams that the replica received. They are kept for the
	// replica's lifetime, because streams with other flags would not match its blocks.
	MarkFlags = "tarn:flags"
	// MarkBlocks holds the text of verify.Notes, and MarkCompared a copy's tarn.v1.Comparison as JSON.
	MarkBlocks   = "tarn:blocks"
	MarkCompared = "tarn:compared"
	// MarkSince is when a divergent copy was put aside, RFC 3339.
	MarkSince = "tarn:since"
	// MarkRoot is the revision of the root directory's owner and mode that was last applied. It keeps
	// a restarted agent from undoing later changes by clients.
	MarkRoot = "tarn:root"
	// MarkReceived holds the periods in which the dataset followed another replica, as the text of
	// retention.Periods.
	MarkReceived = "tarn:received"
	// MarkFormer is the name that a divergent copy had, and MarkReason why it was put aside.
	MarkFormer = "tarn:former"
	MarkReason = "tarn:reason"
	// MarkPlace is the agent's base, on a dataset in place. Several agents may share a pool.
	MarkPlace = "tarn:place"
	// MarkMoment is a time, in seconds since 1970, of which all copies of the dataset's group on this pool have the state.
	MarkMoment = "tarn:moment"
	// MarkTree is the id of the share group, on a dataset in place.
	MarkTree = "tarn:tree"
	// MarkStays is the text of an asof.Journal, on each dataset of a share group.
	MarkStays = "tarn:stays"
	// MarkSettings is extraspec.OwnText of the share's own settings. It stays on a dataset that leaves its group.
	MarkSettings = "tarn:settings"
	// MarkBackupSettings takes its place in a backup, whose source may be a former member of another group.
	MarkBackupSettings = "tarn:backup-settings"
)

// Marks of a dataset that root on an off-site host has offered.
const (
	// MarkOffered is its former name.
	MarkOffered = "tarn:offered"
	// MarkTaken names its newest snapshot at that time; see inventory.Boundaries. tarn destroys none up to that one, except an
	// empty tail.
	MarkTaken = "tarn:taken"
	// MarkOfferedWas is its former state, encoded by datasethome.Original.String.
	MarkOfferedWas = "tarn:offered-was"
)

// Marks of backups.
const (
	// MarkSource is the agent's base, on a dataset that is backed up. That has no MarkPlace, so nothing that fences,
	// unmounts or repairs replicas in place finds it.
	MarkSource = "tarn:source"
	// MarkInert is on the copy of a backup.
	MarkInert = "tarn:inert"
	// MarkKey is on a source that is encrypted, and is inherited by those that share its key. It has a zfs.KeyPrint, and
	// the time at which that was first seen, in seconds since 1970.
	MarkKey = "tarn:key"
)

// Exclude is the user property with which people keep a dataset out of a share group (on), or take it in
// against a pattern (off). It is inherited, and is no mark.
const Exclude = "tarn:exclude"

// IsOn reports whether a value of Exclude means yes.
func IsOn(value string) bool {
	return slices.Contains([]string{"on", "true", "yes", "1", ExcludeAndUnmount}, strings.ToLower(value))
}

// MarkFenced is on a dataset that was fenced with its group before it could become a member.
const MarkFenced = "tarn:fenced"

// ExcludeAndUnmount, as a dataset's own value of Exclude, also asks tarn to unmount it once. NFS-Ganesha keeps it busy otherwise.
const ExcludeAndUnmount = "unmount"

// ExcludeFiles, as a container's own value of Exclude, says that its files need no copy.
const ExcludeFiles = "files"

// MarkContainer is on a placeholder: an empty parent that tarn has created.
const MarkContainer = "tarn:container"

// MarkDeferred is on an excluded dataset whose canmount=on tarn has replaced, to mount it after the member above it.
const MarkDeferred = "tarn:deferred"

// Marks of an adopted dataset.
const (
	// MarkFrom is its former full name, and MarkWas its former state, encoded by datasethome.Original.String.
	MarkFrom = "tarn:managed-from"
	MarkWas  = "tarn:managed-was"
	// MarkEarlier names its newest snapshot at that time, if those up to it have to stay.
	MarkEarlier = "tarn:earlier"
	// MarkIgnoreWas is its own former value of zfs.PropSystemdIgnore, or "none".
	MarkIgnoreWas = "tarn:ignore-was"
	MarkPrefix    = "tarn:" // prefix of every mark
	// ReleasedPrefix precedes the replica's ID in MarkReplica once the former properties are restored.
	ReleasedPrefix = "released."
)

// SettingsMark returns the mark with the settings of a backup, or of another share.
func SettingsMark(backup bool) string {
	if backup {
		return MarkBackupSettings
	}
	return MarkSettings
}
