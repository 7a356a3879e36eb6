package memzfs

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"io"
	"maps"
	"slices"
	"time"

	"tarn/zfs"
)

// partial is the state of an interrupted receive.
type partial struct {
	head header
	got  []byte
}

// header is the first line of a stream. It also serves as the resume token.
type header struct {
	From, To zfs.GUID
	Name     string
	Creation time.Time
	Offset   int
	Size     int
	Resume   bool
	Fit      string // fingerprint of the key, for a raw stream
	Split    bool   // large blocks were split
	File     bystander
}

func (p *partial) token() string {
	h := p.head
	h.Offset, h.Resume = len(p.got), true
	data, _ := json.Marshal(h)
	return string(data)
}

// DecodeToken reads a resume token.
func (h *Host) DecodeToken(ctx context.Context, token string) (zfs.TokenInfo, error) {
	var t header
	if err := json.Unmarshal([]byte(token), &t); err != nil {
		return zfs.TokenInfo{}, fail("send", "token", zfs.ErrTokenInvalid)
	}
	return zfs.TokenInfo{FromGUID: t.From, ToGUID: t.To, ToName: t.Name, Bytes: int64(t.Offset), Flags: zfs.StreamFlags{Raw: t.Fit != "", LargeBlocks: t.Fit == "" && !t.Split}}, ctx.Err()
}

// Estimate returns the size of the stream in bytes.
func (h *Host) Estimate(ctx context.Context, req zfs.SendRequest) (int64, error) {
	s, err := h.stream(ctx, req)
	if err != nil {
		return 0, err
	}
	return int64(s.Len()), nil
}

// Send returns a stream: a header line, the content, and an end marker of one byte.
func (h *Host) Send(ctx context.Context, req zfs.SendRequest) (zfs.Stream, error) {
	s, err := h.stream(ctx, req)
	if err != nil {
		return nil, err
	}
	return io.NopCloser(s), nil
}

func (h *Host) stream(ctx context.Context, req zfs.SendRequest) (out *bytes.Buffer, err error) {
	err = h.do(ctx, "send", req.Dataset, func() error {
		head, data, err := h.content(req)
		if err != nil {
			return err
		}
		head.Size = len(data)
		line, _ := json.Marshal(head)
		out = bytes.NewBuffer(append(append(append(line, '\n'), data[head.Offset:]...), 'E'))
		return nil
	})
	return out, err
}

func (h *Host) content(req zfs.SendRequest) (header, []byte, error) {
	if req.ResumeToken != "" {
		return h.resumedContent(req.ResumeToken)
	}
	s, err := h.snapshotNamed("send", req.Dataset+"@"+req.To)
	if err != nil {
		return header{}, nil, err
	}
	if raw := s.of.secret != nil; raw != req.Flags.Raw {
		return header{}, nil, fail("send", req.Dataset, zfs.ErrStreamFlags) // mixing them ruins the history
	}
	head := header{To: s.guid, Name: s.name, Creation: s.creation, Fit: s.of.keyFingerprint(), File: s.file}
	head.Split = s.of.split || !req.Flags.LargeBlocks && !req.Flags.Raw
	if req.From != "" {
		guid, txg, ok := s.of.base(req.From)
		if !ok || txg > s.txg {
			return header{}, nil, fail("send", req.Dataset, zfs.ErrBaseMissing)
		}
		head.From = guid
	}
	return head, s.data, nil
}

func (h *Host) resumedContent(token string) (header, []byte, error) {
	var t header
	if err := json.Unmarshal([]byte(token), &t); err != nil {
		return t, nil, fail("send", "token", zfs.ErrTokenInvalid)
	}
	for _, d := range h.all {
		for _, s := range d.snaps {
			if s.guid == t.To && s.name == t.Name && t.Offset <= len(s.data) {
				return t, s.data, nil
			}
		}
	}
	return t, nil, fail("send", t.Name, zfs.ErrTokenInvalid)
}

// Receive reads a stream and creates its snapshot.
func (h *Host) Receive(ctx context.Context, req zfs.ReceiveRequest, r io.Reader) error {
	ds, name, err := zfs.ValidateSnapshot(req.Target)
	if err != nil {
		return err
	}
	in := bufio.NewReader(r)
	line, err := in.ReadBytes('\n')
	if err != nil {
		return fail("receive", req.Target, zfs.ErrStreamTruncated)
	}
	var head header
	if json.Unmarshal(line, &head) != nil {
		return fail("receive", req.Target, zfs.ErrStreamCorrupt)
	}
	if req.Raw != (head.Fit != "") {
		return fail("receive", req.Target, zfs.ErrStreamRefused)
	}
	if err := learn(req, head); err != nil {
		return err
	}
	var target *dataset // it may be renamed while the stream arrives
	err = h.do(ctx, "receive", req.Target, func() error {
		target = h.all[ds]
		return h.accept(ds, name, head)
	})
	if err != nil {
		return err
	}
	got, cut := io.ReadAll(io.LimitReader(in, int64(head.Size-head.Offset)))
	if end, err := in.ReadByte(); cut == nil && (err != nil || end != 'E') {
		cut = errors.Join(err, io.ErrUnexpectedEOF)
	}
	return h.do(context.WithoutCancel(ctx), "received", req.Target, func() error {
		now, err := h.nameAfterStream(target, ds)
		if err != nil {
			return err
		}
		return h.finishReceive(now, name, head, got, cut != nil, req)
	})
}

// nameAfterStream returns the present name of the dataset that a stream was accepted for. target is nil for a new one.
func (h *Host) nameAfterStream(target *dataset, ds string) (string, error) {
	switch {
	case target != nil && h.all[target.name] == target:
		return target.name, nil
	case target != nil || h.all[parentOf(ds)] == nil:
		return "", fail("receive", ds, zfs.ErrNotExist)
	case h.all[ds] != nil:
		return "", fail("receive", ds, zfs.ErrExists)
	}
	return ds, nil
}

// accept checks that a stream matches the state of its target.
func (h *Host) accept(ds, name string, head header) error {
	d := h.all[ds]
	switch {
	case h.isFull(ds):
		return fail("receive", ds, zfs.ErrNoSpace)
	case d == nil && (head.From != 0 || head.Resume):
		return fail("receive", ds, zfs.ErrNotExist)
	case d == nil:
		return nil
	case d.partial != nil && !head.Resume:
		return fail("receive", ds, zfs.ErrResumable)
	case head.Resume && (d.partial == nil || len(d.partial.got) != head.Offset || d.partial.head.To != head.To):
		return fail("receive", ds, zfs.ErrTokenInvalid)
	case head.From == 0 && !head.Resume:
		return fail("receive", ds, zfs.ErrExists)
	case d.find(name) != nil:
		return fail("receive", ds+"@"+name, zfs.ErrExists)
	case head.From == 0:
		return nil
	case d.keyFingerprint() != head.Fit:
		return fail("receive", ds, zfs.ErrKey)
	case d.split != head.Split:
		return fail("receive", ds, zfs.ErrStreamFlags)
	case len(d.snaps) == 0 || d.snaps[len(d.snaps)-1].guid != head.From:
		return fail("receive", ds, zfs.ErrDiverged)
	case d.written > 0:
		return fail("receive", ds, zfs.ErrModified)
	}
	if _, refused := d.file.after(head); refused {
		return fail("receive", ds, zfs.ErrStreamCorrupt)
	}
	return nil
}

// finishReceive creates the snapshot from the received data. If the stream was cut, it returns
// ErrStreamTruncated and, for a resumable receive, keeps the data.
func (h *Host) finishReceive(ds, name string, head header, got []byte, cut bool, req zfs.ReceiveRequest) error {
	d, resumable := h.all[ds], req.Resumable
	if d == nil {
		props := map[string]string{zfs.PropReadOnly: "on", zfs.PropCanMount: "noauto"}
		maps.Copy(props, req.Properties)
		d = h.newDataset(ds, props)
		d.split = head.Split
		if head.Fit != "" {
			d.secret = &secret{fit: head.Fit, root: d}
		}
		if !cut || resumable {
			h.all[ds] = d
		}
	}
	if d.partial != nil {
		got = append(slices.Clone(d.partial.got), got...)
	}
	if cut {
		if resumable {
			d.partial = &partial{head: head, got: got}
		}
		return fail("receive", ds, zfs.ErrStreamTruncated)
	}
	d.partial = nil
	d.data = got
	d.file, _ = d.file.after(head)
	d.file.Spoiled, h.spoils = d.file.Spoiled || h.spoils, false
	h.txg++
	d.add(&snapshot{name: name, guid: head.To, txg: h.txg, creation: head.Creation})
	return nil
}

// AbortReceive discards the state of an interrupted receive.
func (h *Host) AbortReceive(ctx context.Context, ds string) error {
	return h.do(ctx, "abort", ds, func() error {
		d := h.all[ds]
		if d == nil || d.partial == nil {
			return fail("receive", ds, zfs.ErrNotResumable)
		}
		d.partial = nil
		if len(d.snaps) == 0 {
			delete(h.all, ds)
		}
		return nil
	})
}
