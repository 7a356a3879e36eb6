package raftfsm

import (
	"fmt"
	"io"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	raftv1 "tarn/proto/tarn/raft/v1"
	tarnv1 "tarn/proto/tarn/v1"
)

// SnapshotInfo summarizes a snapshot of the state.
type SnapshotInfo struct {
	Index             uint64    `json:"index"`
	Hash              string    `json:"hash"` // of the log up to Index, hex
	MinCommandVersion uint32    `json:"command_version"`
	ClusterID         string    `json:"cluster"`
	Time              time.Time `json:"time"` // the state's clock
	// Records by kind, named as in SnapshotRecord.
	Records map[string]int `json:"records"`
}

// InspectSnapshot reads a whole snapshot with all the checks of Restore, and returns its summary. The
// error wraps ErrNewer for a snapshot of a newer version of tarn, and ErrCorrupt for a damaged one.
func InspectSnapshot(r io.Reader) (SnapshotInfo, error) {
	in := newFrameReader(r)
	h, err := readHeader(in)
	if err != nil {
		return SnapshotInfo{}, err
	}
	info := infoOf(h)
	load := newLoader(h)
	for {
		b, err := in.frame()
		if err != nil {
			return SnapshotInfo{}, err
		}
		if b == nil {
			_, err = load.finish()
			return info, err
		}
		if err := load.record(b); err != nil {
			return SnapshotInfo{}, err
		}
		if err := count(info.Records, b); err != nil {
			return SnapshotInfo{}, err
		}
	}
}

func infoOf(h *raftv1.SnapshotHeader) SnapshotInfo {
	info := SnapshotInfo{
		Index: h.GetIndex(), Hash: fmt.Sprintf("%x", h.GetHash()), MinCommandVersion: h.GetMinCommandVersion(),
		ClusterID: h.GetClusterId(), Records: map[string]int{},
	}
	if h.GetLastTime() != nil {
		info.Time = h.GetLastTime().AsTime()
	}
	return info
}

func count(kinds map[string]int, record []byte) error {
	rec := &raftv1.SnapshotRecord{}
	if err := proto.Unmarshal(record, rec); err != nil {
		return fmt.Errorf("%w: decode record: %w", ErrCorrupt, err)
	}
	name, _ := oneofValue(rec, "record")
	kinds[name]++
	return nil
}

// RestoredGap is added to a backup's index on restore. Revisions are log indexes, and hosts ignore
// assignments older than those they have. The gap makes the restored state newer than anything that
// hosts received after the backup.
const RestoredGap = 1 << 32

// RestoredState reads a backup from r and writes the initial snapshot of a restored cluster to w. It
// drops join tokens, since those used after the backup would be valid again, and removal orders, since
// their data may belong to another replica by now. It marks every share as unsettled until its
// replicas have reported their epochs. It raises the index by RestoredGap; the new log must begin
// after that index.
func RestoredState(w io.Writer, r io.Reader) error {
	s, err := readState(r)
	if err != nil {
		return err
	}
	s.tokens, s.removals = newState().tokens, newState().removals
	s.unsettle()
	s.unbind()
	s.index += RestoredGap
	return s.write(w)
}

// AuditOf returns the audit records of a snapshot that has passed InspectSnapshot, oldest first.
func AuditOf(r io.Reader) (all []*tarnv1.AuditRecord, err error) {
	s, err := readState(r)
	if err != nil {
		return nil, err
	}
	v := &View{state: s}
	for kept := range v.KeptAudit(0) {
		all = append(all, kept)
	}
	return slices.AppendSeq(all, v.AuditRecords(0)), nil
}
