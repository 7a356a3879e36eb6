package stream

import (
	"bufio"
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net/http"
	"time"

	"tarn/agent/verify"
	"tarn/zfs"
)

const (
	// pathDigests stands for one way to compute digests. Another way needs another path.
	pathDigests = "/v1/digests"
	// digestSize is that of one digest on the wire: object, sum, block size and shape, little-endian. One of object 0 only
	// says that the source is still reading.
	digestSize = 8 + 8 + 4 + 1
	// signOfLife is how often a source sends the digests that it has.
	signOfLife = time.Second
)

// digests answers with those of the first snapshot in Have that the source has.
func (s *Server) digests(w http.ResponseWriter, r *http.Request) {
	g, req, err := s.grantDigests(r)
	if err != nil {
		s.fail(w, err)
		return
	}
	turn, err := g.Comparisons.TryEnter(r.Context(), req.Source, req.Urgent)
	if err != nil {
		s.fail(w, err)
		return
	}
	defer turn.Leave()
	ctx := turn.Context()
	v, err := s.firstOf(ctx, g, req.Have)
	if err != nil {
		s.fail(w, whyEnded(ctx, err))
		return
	}
	turn.Begin(v.GUID)
	size := s.estimate(ctx, g, pullBody{}, plan{}, zfs.SendRequest{Dataset: v.Dataset, To: v.Name, Flags: zfs.StreamFlags{Raw: g.Raw}})
	w.Header().Set("Trailer", headerResult)
	w.Header().Set(headerStep, string(encode(Step{Kind: KindFull, To: v.GUID, ToName: v.Name, Estimate: size})))
	result := "ok"
	if err := s.writeDigests(w, turn, zfs.DigestRequest{Snapshot: v, Raw: g.Raw}); err != nil {
		result = string(encodeError(whyEnded(ctx, err)))
	}
	w.Header().Set(headerResult, result)
}

// whyEnded returns the error for the copy. One that was ended here is worth another try.
func whyEnded(ctx context.Context, err error) error {
	if ctx.Err() != nil {
		return verify.ErrEnded
	}
	return err
}

func (s *Server) grantDigests(r *http.Request) (g Grant, req pullBody, err error) {
	if req, err = decodePull(r.Body); err != nil {
		return g, req, err
	}
	req.Want = 0 // it would pass over the epoch
	if g, err = s.grant(r, req); err == nil && g.Comparisons == nil {
		err = fmt.Errorf("the replica is not active: %w", ErrEpoch)
	}
	return g, req, cmp.Or(err, g.Refusal)
}

func (s *Server) firstOf(ctx context.Context, g Grant, wanted []zfs.GUID) (zfs.Version, error) {
	versions, err := s.list(ctx, g)
	for _, guid := range wanted {
		if v, ok := find(versions, guid, false); ok {
			return v, nil
		}
	}
	return zfs.Version{}, cmp.Or(err, ErrNoCommon)
}

// writeDigests has no stall timeout, since a slower copy may read one large file for hours.
func (s *Server) writeDigests(w http.ResponseWriter, turn *verify.Turn, req zfs.DigestRequest) error {
	control := http.NewResponseController(w)
	defer context.AfterFunc(turn.Context(), func() { _ = control.SetWriteDeadline(time.Now().Add(signOfLife)) })()
	write := func(d zfs.Digest) error {
		var b [digestSize]byte
		binary.LittleEndian.PutUint64(b[:], d.Object)
		binary.LittleEndian.PutUint64(b[8:], d.Sum)
		binary.LittleEndian.PutUint32(b[16:], d.Block)
		b[20] = byte(d.Shape)
		_, err := w.Write(b[:])
		return err
	}
	var flushed time.Time
	req.Read = func(n int) error {
		if time.Since(flushed) >= signOfLife {
			flushed = time.Now()
			if err := cmp.Or(write(zfs.Digest{}), control.Flush()); err != nil {
				return err
			}
		}
		return turn.Read(n)
	}
	if err := req.Read(0); err != nil { // the copy begins to read when it has the header
		return err
	}
	for d, err := range s.cfg.Engine.Digests(turn.Context(), req) {
		if err == nil {
			err = write(d)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// Digests is the list that a source is sending. Pull.Step names the snapshot, and estimates its size.
type Digests struct {
	*Pull
	in   *bufio.Reader
	last uint64
}

// Digests asks a source for the digests of the first snapshot in req.Have that it has. The error is ErrNoCommon if it has
// none, and verify.ErrTaken's class if its pool is taken. The caller must close the result.
func (c *Client) Digests(ctx context.Context, req Request, urgent bool) (*Digests, error) {
	body := req.body()
	body.Urgent = urgent
	p, err := c.pull(ctx, c.host(req.Source.GetHostId()), pathDigests, req, body)
	if err != nil {
		return nil, err
	}
	if p.Step.UpToDate() {
		return nil, fmt.Errorf("answer without digests: %w", zfs.ErrInvalid)
	}
	return &Digests{Pull: p, in: bufio.NewReaderSize(p, readBuffer)}, nil
}

// Next returns the next digest. The error is io.EOF only if the source has said that the list is complete.
func (d *Digests) Next() (zfs.Digest, error) {
	var b [digestSize]byte
	for {
		switch _, err := io.ReadFull(d.in, b[:]); {
		case errors.Is(err, io.EOF):
			return zfs.Digest{}, cmp.Or(d.Finish(), io.EOF)
		case err != nil:
			return zfs.Digest{}, err
		}
		switch object := binary.LittleEndian.Uint64(b[:]); {
		case object == 0:
		case object <= d.last:
			return zfs.Digest{}, fmt.Errorf("digest of object %d after %d: %w", object, d.last, zfs.ErrInvalid)
		default:
			d.last = object
			return zfs.Digest{Object: object, Sum: binary.LittleEndian.Uint64(b[8:]), Block: binary.LittleEndian.Uint32(b[16:]), Shape: zfs.Shape(b[20])}, nil
		}
	}
}
