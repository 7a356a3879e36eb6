package consensus

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/fnv"
	"os"
	"runtime/debug"

	"github.com/hashicorp/raft"
	raftboltdb "github.com/hashicorp/raft-boltdb/v2"
	"go.etcd.io/bbolt"
)

// logBucket is where raft-boltdb keeps the entries, each under its index in big-endian order.
const logBucket = "logs"

// entryIndexes lists the entries of a file that has passed checkPages. They may have gaps, which
// checkHistory judges.
func entryIndexes(tx *bbolt.Tx) (indexes []uint64, err error) {
	entries := tx.Bucket([]byte(logBucket))
	if entries == nil {
		return nil, errors.New("the bucket of the entries is missing")
	}
	err = entries.ForEach(func(key, _ []byte) error {
		if len(key) != 8 {
			return fmt.Errorf("an entry has a key of %d bytes", len(key))
		}
		indexes = append(indexes, binary.BigEndian.Uint64(key))
		return nil
	})
	return indexes, err
}

// checkEntries reads and verifies the log entries with the given indexes.
func checkEntries(path string, indexes []uint64) (err error) {
	db, err := raftboltdb.New(raftboltdb.Options{
		Path: path, BoltOptions: &bbolt.Options{ReadOnly: true, Timeout: lockWait}, MsgpackUseNewTimeFormat: true,
	})
	if err != nil {
		return err
	}
	defer debug.SetPanicOnFault(debug.SetPanicOnFault(true)) // checkPages has read only the keys
	defer func() {
		if p := recover(); p != nil {
			err = fmt.Errorf("read entries: %v", p)
		}
		err = errors.Join(err, db.Close())
	}()
	for _, index := range indexes {
		if err := (sealedLog{db}).GetLog(index, &raft.Log{}); err != nil {
			return fmt.Errorf("read entry %d: %w", index, err)
		}
	}
	return nil
}

// Layout of the first two pages of a bbolt file: a header, then the meta record, which
// ends in its own FNV-1a sum.
const (
	metaAt       = 16
	metaSize     = 64
	metaSumAt    = 56
	metaMagic    = 0xED0CDAED
	metaPageSize = 8
)

// checkMetas returns an error if either of the file's two meta pages is corrupt. bbolt would silently
// use the other one, which may be one transaction older and so lack an acknowledged entry or a vote. A
// crash cannot corrupt a meta page, because the record fits into one sector.
func checkMetas(path string, size int64) error {
	f, err := os.Open(path)
	if err != nil {
		return err
	}
	defer func() { _ = f.Close() }() // only read
	first := make([]byte, metaAt+metaSize)
	if _, err := f.ReadAt(first, 0); err != nil {
		return fmt.Errorf("read meta page 0: %w", err)
	}
	if !metaIntact(first) {
		return errors.New("meta page 0 is damaged: the last entries or a vote may be lost")
	}
	page := int64(binary.LittleEndian.Uint32(first[metaAt+metaPageSize:]))
	second := make([]byte, metaAt+metaSize)
	if page <= 0 || page >= size {
		return fmt.Errorf("pages of %d bytes in a file of %d", page, size)
	}
	if _, err := f.ReadAt(second, page); err != nil {
		return fmt.Errorf("read meta page 1: %w", err)
	}
	if !metaIntact(second) {
		return errors.New("meta page 1 is damaged: the last entries or a vote may be lost")
	}
	return nil
}

func metaIntact(page []byte) bool {
	meta := page[metaAt : metaAt+metaSize]
	sum := fnv.New64a()
	sum.Write(meta[:metaSumAt])
	return binary.LittleEndian.Uint32(meta) == metaMagic && binary.LittleEndian.Uint64(meta[metaSumAt:]) == sum.Sum64()
}

// checkHistory returns ErrTorn if the state cannot be rebuilt from the directory: there is neither a
// usable snapshot nor a log from the first entry, or an entry after the newest usable snapshot is
// missing. raft would start anyway, and silently lack those entries.
//
// A gap that the snapshot covers is no damage. raft leaves one when a follower installs its leader's
// snapshot, since it keeps the follower's older entries.
func checkHistory(logs raft.LogStore, snaps raft.SnapshotStore, cfg Config) error {
	upTo, err := usableSnapshot(snaps, cfg)
	if err != nil {
		return err
	}
	first, err := logs.FirstIndex()
	if err != nil {
		return fmt.Errorf("find first entry: %w", err)
	}
	switch {
	case first > upTo+1:
		return fmt.Errorf("%w: the log begins at entry %d and the newest whole snapshot ends at %d", ErrTorn, first, upTo)
	case first == 0 && upTo == 0:
		return checkNoSnapshots(snaps)
	}
	return checkEntriesAfter(logs, snaps, upTo)
}

// checkEntriesAfter returns ErrTorn if the log lacks an entry after the given index. It has to reach the
// end of the newest snapshot, too: if that one is damaged, only the log can make up for it.
func checkEntriesAfter(logs raft.LogStore, snaps raft.SnapshotStore, index uint64) error {
	last, err := logs.LastIndex()
	if err != nil {
		return fmt.Errorf("find last entry: %w", err)
	}
	metas, err := snaps.List()
	if err != nil {
		return fmt.Errorf("list snapshots: %w", err)
	}
	if len(metas) > 0 {
		last = max(last, metas[0].Index)
	}
	for i := index + 1; i <= last; i++ {
		if err := logs.GetLog(i, &raft.Log{}); errors.Is(err, raft.ErrLogNotFound) {
			return fmt.Errorf("%w: %s: entry %d of %d is missing, and the newest whole snapshot ends at %d", ErrTorn, dbFile, i, last, index)
		} else if err != nil {
			return fmt.Errorf("read entry %d: %w", i, err)
		}
	}
	return nil
}

// checkNoSnapshots is for a directory without log entries or usable snapshots. It returns ErrTorn if
// there are corrupt snapshots, since the directory is then not a new one.
func checkNoSnapshots(snaps raft.SnapshotStore) error {
	id, err := newestSnapshotID(snaps)
	if err == nil && id != "" {
		err = fmt.Errorf("%w: no snapshot is whole and there is no log", ErrTorn)
	}
	return err
}

// usableSnapshot returns the last index of the newest intact snapshot, or 0 if there is none. Like
// raft, it skips corrupt snapshots. Any other failure, such as an unsupported format, is returned.
func usableSnapshot(snaps raft.SnapshotStore, cfg Config) (uint64, error) {
	metas, err := snaps.List()
	if err != nil {
		return 0, fmt.Errorf("list snapshots: %w", err)
	}
	for _, meta := range metas {
		err := verifySnapshot(snaps, meta.ID, cfg.VerifySnapshot)
		if err == nil {
			return meta.Index, nil
		}
		if !errors.Is(err, ErrTorn) {
			return 0, err
		}
		cfg.Logger.Error("a snapshot is damaged; an older one and the log are used, if they reach", "snapshot", meta.ID, "err", err)
	}
	return 0, nil
}
