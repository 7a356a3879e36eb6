package naming

import (
	"slices"
	"strconv"
	"strings"

	"tarn/zfs"
)

// Cursor returns the name of the bookmark that replaces a replica's incremental base snapshot while
// that replica is unreachable.
func Cursor(base zfs.GUID, replica string) string {
	return "tarn.c." + base.String() + "." + replica
}

// CursorAmong is Cursor for one of a dataset's versions. Another tool may prune its own snapshots at any time. So
// their cursors end in a colon and the transaction group of the newest replication snapshot, which has to stay.
// That of a snapshot of syncoid names the last one before it, and ends in syncSuffix.
func CursorAmong(versions []zfs.Version, base zfs.Version, replica string) string {
	const longestFullName = 255 // of ZFS
	name := Cursor(base.GUID, replica) + ":" + strconv.FormatUint(newestReplication(versions), 10)
	if IsSync(base) {
		earlier := slices.DeleteFunc(slices.Clone(versions), func(v zfs.Version) bool { return v.CreateTXG >= base.CreateTXG })
		name = Cursor(base.GUID, replica) + ":" + strconv.FormatUint(newestReplication(earlier), 10) + syncSuffix
	}
	if IsReplication(base.Name) || len(base.Dataset+"#"+name) > longestFullName {
		return Cursor(base.GUID, replica)
	}
	return name
}

const syncSuffix = ":sync"

// IsSyncCursor reports whether v is the cursor of a snapshot for which IsSync holds.
func IsSyncCursor(v zfs.Version) bool {
	return CursorOwner(v) != "" && strings.HasSuffix(v.Name, syncSuffix)
}

// newestReplication returns the transaction group of the newest replication snapshot, or 0.
func newestReplication(versions []zfs.Version) (txg uint64) {
	for _, v := range versions {
		if v.Kind == zfs.KindSnapshot && IsReplication(v.Name) {
			txg = max(txg, v.CreateTXG)
		}
	}
	return txg
}

// witnessed returns the transaction group of a replication snapshot that existed when a cursor was made.
func witnessed(cursor zfs.Version) uint64 {
	_, suffix, _ := strings.Cut(cursor.Name, ":")
	if txg, err := strconv.ParseUint(suffix, 10, 64); err == nil {
		return txg
	}
	return cursor.CreateTXG
}

// precededBy returns the transaction group of the last replication snapshot before a cursor for which IsSyncCursor holds.
func precededBy(cursor zfs.Version) uint64 {
	cursor.Name = strings.TrimSuffix(cursor.Name, syncSuffix)
	return witnessed(cursor)
}

// CursorOwner returns the replica id in a cursor bookmark's name, or "" if v is no cursor.
func CursorOwner(v zfs.Version) string {
	if v.Kind != zfs.KindBookmark {
		return ""
	}
	replica, ok := strings.CutPrefix(v.Name, Cursor(v.GUID, ""))
	if !ok {
		return ""
	}
	replica, _, _ = strings.Cut(replica, ":")
	return replica
}

// DoubtfulCursors returns the cursors that may mark another history than the dataset's. `zfs receive -F` destroys the
// snapshots after its base and leaves their bookmarks, and ZFS sends wrong data from those.
//
// tarn never destroys its newest replication snapshot. If a cursor has witnessed a later one, another tool has
// destroyed that, and a snapshot after the cursor may be the received one. The next replication snapshot hides
// this evidence.
//
// When syncoid receives, it destroys tarn's snapshots with -F, and then its own base. So its next snapshot explains both,
// but not the loss of a snapshot before that base.
func DoubtfulCursors(versions zfs.History) (cursors []zfs.Version) {
	newest, newestOwn, newestSync := uint64(0), newestReplication(versions), NewestSync(versions).CreateTXG
	for _, v := range versions {
		if v.Kind == zfs.KindSnapshot {
			newest = max(newest, v.CreateTXG)
		}
	}
	for _, v := range versions {
		if v.CreateTXG <= newestOwn || v.CreateTXG >= newest || CursorOwner(v) == "" || witnessed(v) <= newestOwn {
			continue
		}
		explained := IsSyncCursor(v) && v.CreateTXG < newestSync && precededBy(v) <= newestOwn
		if _, hasSnapshot := versions.Find(v.GUID); !hasSnapshot && !explained {
			cursors = append(cursors, v)
		}
	}
	return cursors
}
