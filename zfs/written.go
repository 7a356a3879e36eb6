package zfs

import (
	"bufio"
	"context"
	"errors"
	"io"
	"strings"
)

// Written returns for each snapshot of a dataset the bytes written since the snapshot before it.
// The map is empty on zfs-fuse, which does not count them.
func (h *Host) Written(ctx context.Context, dataset string) (_ map[GUID]int64, err error) {
	defer h.cfg.Meter.Time(&ctx, "written", &err)()
	if err := h.allow(ctx, "list", dataset); err != nil || !h.build.written {
		return nil, err
	}
	out, err := h.run(ctx, "list", dataset, "list", "-Hp", "-d", "1", "-t", "snapshot", "-o", "guid,written", dataset)
	if err != nil {
		return nil, err
	}
	written := map[GUID]int64{}
	for line := range strings.Lines(string(out)) {
		first, second, _ := strings.Cut(strings.TrimSpace(line), "\t")
		guid, badGUID := parseGUID(first)
		n, badNumber := parseNumber(second)
		if err := errors.Join(badGUID, badNumber); err != nil {
			return nil, parseError("list", dataset, err)
		}
		written[guid] = n
	}
	return written, nil
}

// Change says how a snapshot differs from the one before it.
type Change int

// Changes, from the smallest to the largest.
const (
	// ChangeNone: nothing at all was written.
	ChangeNone Change = iota
	// ChangeBookkeeping: ZFS counts bytes as written, but no file has changed. The import of a pool does that to each
	// dataset with an intent log. ZFS receives on top of such a dataset as if it were unchanged.
	ChangeBookkeeping
	// ChangeAttributes: no file's content and no directory was written, only attributes. Reading a
	// file changes its access time.
	ChangeAttributes
	ChangeData
)

// Compare reports how the snapshot next differs from its direct predecessor.
func (h *Host) Compare(ctx context.Context, previous, next Version) (_ Change, err error) {
	defer h.cfg.Meter.Time(&ctx, "compare", &err)()
	if _, _, err := h.allowSnapshot(ctx, "get", next.FullName()); err != nil {
		return ChangeData, err
	}
	if h.build.written {
		out, err := h.run(ctx, "get", next.FullName(), "get", "-Hp", "-o", "value", "written", next.FullName())
		if err != nil || strings.TrimSpace(string(out)) == "0" {
			return ChangeNone, err
		}
	}
	// A raw stream needs no key.
	stream, err := h.send(ctx, SendRequest{Dataset: next.Dataset, From: "@" + previous.Name, To: next.Name, Flags: StreamFlags{Raw: h.build.raw}})
	if err != nil {
		return ChangeData, err
	}
	defer stream.Close()
	change, err := changeOf(bufio.NewReader(stream))
	if err != nil {
		return ChangeData, parseError("send", next.FullName(), err)
	}
	if h.build.written { // the property written was not 0
		change = max(change, ChangeBookkeeping)
	}
	return change, nil
}

// changeOf classifies an incremental stream. It stops reading at the first record that writes a block.
func changeOf(stream *bufio.Reader) (Change, error) {
	head := make([]byte, StreamHeadSize)
	if _, err := io.ReadFull(stream, head); err != nil {
		return ChangeData, err
	}
	record := firstRecord(head)
	for change, payload := ChangeNone, record.firstPayload(); ; payload, _ = record.payload() {
		if _, err := stream.Discard(int(payload)); err != nil {
			return ChangeData, err
		}
		if _, err := io.ReadFull(stream, record.bytes[:]); err != nil {
			return ChangeData, err
		}
		switch record.kind() {
		case recordEnd:
			return change, nil
		case recordObject:
			change = ChangeAttributes
		case recordFree, recordFreeObjects, recordObjectRange:
		default:
			return ChangeData, nil
		}
	}
}

// Freeing returns the bytes of destroyed snapshots that a pool has not made available yet.
func (h *Host) Freeing(ctx context.Context, pool string) (int64, error) {
	if err := h.allow(ctx, "get", pool); err != nil || h.isFuse() { // zfs-fuse frees at once
		return 0, err
	}
	out, err := h.output(ctx, invocation{op: "get", object: pool, pool: true, args: []string{"get", "-Hp", "-o", "value", "freeing", pool}})
	if err != nil {
		return 0, err
	}
	return parseNumber(strings.TrimSpace(string(out)))
}
