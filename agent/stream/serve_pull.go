package stream

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"slices"
	"time"

	"tarn/agent/naming"
	"tarn/zfs"
)

// bufferSize is the size of a copy buffer. Larger buffers mean fewer wake-ups, which dominate a
// stream's cost, but 64 concurrent streams must not use too much memory.
const bufferSize = 256 << 10

func (s *Server) pull(w http.ResponseWriter, r *http.Request) {
	req, err := decodePull(r.Body)
	if err != nil {
		s.fail(w, err)
		return
	}
	_ = json.Unmarshal([]byte(r.Header.Get(headerUnfit)), &req.unfit)     // without a valid offer nothing is skipped
	_ = json.Unmarshal([]byte(r.Header.Get(headerUntil)), &req.until)     // and all is sent
	_ = json.Unmarshal([]byte(r.Header.Get(headerInquire)), &req.inquire) // and nothing is gone
	req.runs, req.offer = r.Header.Get(headerRun) != "", r.Header.Get(headerOffer) != ""
	g, err := s.grant(r, req)
	if err = cmp.Or(err, g.Refusal); err != nil {
		s.fail(w, err)
		return
	}
	if len(s.slots) == cap(s.slots) && req.until != 0 && g.Spare != nil {
		g.Spare(req.until) // the receiver's next instant needs it after the wait
	}
	select {
	case s.slots <- struct{}{}:
		defer func() { <-s.slots }()
	case <-r.Context().Done():
		return
	}
	p, src, err := s.prepare(r.Context(), g, req)
	if forked, ok := errors.AsType[*DivergedError](err); ok && req.offer && g.PoolHasAny != nil {
		err = cmp.Or(checkOffer(r.Context(), g, req.Have, forked.Common), err)
	}
	if errors.Is(err, zfs.ErrDiverged) || errors.Is(err, ErrNoCommon) {
		err = s.addLastWrite(r.Context(), w.Header(), g, req, err)
	}
	if err != nil {
		s.fail(w, err)
		return
	}
	w.Header().Set("Content-Type", "application/octet-stream")
	w.Header().Set(headerBlocks, string(encode(g.Blocks)))
	if p.step.Gone != nil {
		w.Header().Set(headerGone, string(encode(p.step.Gone)))
	}
	p.step.Age = s.cfg.Board.age(req.Source, p.step.To, time.Now())
	if p.step.UpToDate() {
		w.Header().Set(headerStep, string(encode(p.step)))
		w.WriteHeader(http.StatusNoContent)
		return
	}
	req.Plain = req.Plain && !g.Raw && !g.Confidential
	s.send(w, r, g, req, p, src)
}

// checkOffer returns ErrNoCommon if another dataset has a snapshot that an offer got after the common one.
func checkOffer(ctx context.Context, g Grant, offered []zfs.GUID, common zfs.GUID) error {
	isOfAnother, err := g.PoolHasAny(ctx, offered[:slices.Index(offered, common)])
	if isOfAnother {
		return fmt.Errorf("the offer is the copy of another dataset: %w", ErrNoCommon)
	}
	return err
}

// prepare plans a step and starts its stream, which is nil if there is nothing to send. It lists the dataset, because
// anybody may have taken a snapshot, unless the receiver is still behind the last listing, or the source is stopping
// and the receiver lacks at most the final snapshot. It retries once if a snapshot disappears meanwhile.
func (s *Server) prepare(ctx context.Context, g Grant, req pullBody) (plan, zfs.Stream, error) {
	if req.hasOnly(g.Stopping.Newest().GUID) || req.hasOnly(beforeFinal(g)) {
		if p, src, err := s.begin(ctx, g, newBacklog(g.Stopping), req); err == nil {
			return p, src, nil
		}
	}
	if b := s.takeBacklog(req); b != nil {
		if p, src, err := s.begin(ctx, g, b, req); err == nil && src != nil {
			return p, src, nil
		}
	}
	for attempt := 0; ; attempt++ {
		versions, err := s.list(ctx, g)
		if err != nil {
			return plan{}, nil, err
		}
		p, src, err := s.begin(ctx, g, newBacklog(versions), req)
		p.step.Gone = goneAmong(req.inquire, versions)
		vanished := errors.Is(err, zfs.ErrNotExist) || errors.Is(err, zfs.ErrBaseMissing)
		// A rename cuts a listing short, which must not make a receiver start over.
		forked := g.InPlace != "" && (errors.Is(err, zfs.ErrDiverged) || errors.Is(err, ErrNoCommon))
		if attempt > 0 || !vanished && !forked || req.Want != 0 {
			return p, src, err
		}
	}
}

// beforeFinal returns the snapshot before the final one of a stopping source, or 0. The source has looked for others
// between them after its unmount.
func beforeFinal(g Grant) zfs.GUID {
	snapshots := g.Stopping.Snapshots()
	if !naming.IsFinal(snapshots.Newest().Name, g.Epoch) {
		return 0
	}
	return snapshots[:len(snapshots)-1].Newest().GUID
}

// hasOnly reports whether head is the receiver's newest snapshot, and no part of another one has arrived or is wanted.
func (req pullBody) hasOnly(head zfs.GUID) bool {
	plain := req.Token == "" && req.Want == 0
	return plain && len(req.Have) > 0 && req.Have[0] == head
}

// goneAmong returns those of the snapshots asked that versions lack, or nil if none were asked.
func goneAmong(asked []zfs.GUID, versions zfs.History) []zfs.GUID {
	here := map[zfs.GUID]bool{}
	for _, guid := range versions.GUIDs() {
		here[guid] = true
	}
	return slices.DeleteFunc(slices.Clone(asked), func(guid zfs.GUID) bool { return here[guid] })
}

// list returns the versions of the granted replica, and never those of another that has taken its name.
func (s *Server) list(ctx context.Context, g Grant) ([]zfs.Version, error) {
	versions, err := s.cfg.Engine.Versions(ctx, g.Dataset)
	if err != nil {
		return nil, fmt.Errorf("list versions: %w", err)
	}
	if g.InPlace != "" && naming.OthersAmong(versions, g.InPlace) {
		return nil, fmt.Errorf("another dataset has the name %s now: %w", g.Dataset, zfs.ErrNotExist)
	}
	return versions, nil
}

// begin chooses the step and starts zfs send. From then on, ZFS itself prevents the destruction of the
// snapshots being sent.
func (s *Server) begin(ctx context.Context, g Grant, b *backlog, req pullBody) (plan, zfs.Stream, error) {
	versions := b.versions
	p, err := s.choose(ctx, versions, g, req)
	// These answers make a receiver start over, so they must not come from another dataset.
	if g.Verify != nil && (errors.Is(err, zfs.ErrDiverged) || errors.Is(err, ErrNoCommon) || p.step.Kind == KindFull) {
		err = cmp.Or(g.Verify(ctx), err)
	}
	if err != nil {
		return p, nil, err
	}
	if p.step.UpToDate() {
		s.recordStep(g, req, p)
		return p, nil, nil
	}
	// A new copy begins with the oldest state, which may be about to expire, and has no other base.
	if p.step.Kind == KindFull && g.Spare != nil && !g.Spare(p.to.GUID) {
		return p, nil, fmt.Errorf("retention is destroying %s: %w", p.to.Name, zfs.ErrNotExist)
	}
	if p.flags, err = s.flags(ctx, g, req); err != nil {
		return p, nil, err
	}
	if req.Want == 0 && s.pinForeign(ctx, req.Replica, p.to, b) {
		s.releasePassed(ctx, req.Replica, p.base, b)
	}
	p.step.Flags, p.backlog = p.flags.String(), b
	if !req.runs || !b.small { // a large stream is faster alone
		p.run = nil
	}
	sr := sendRequest(g, req.Token, p)
	if len(p.run) == 0 {
		p.step.Estimate = s.estimate(ctx, g, req, p, sr)
	}
	src, err := s.cfg.Engine.Send(ctx, sr)
	if err != nil {
		return p, nil, fmt.Errorf("start send: %w", err)
	}
	s.recordStep(g, req, p)
	return p, src, nil
}

// worthAsking is the step size from which an exact estimate is worth running zfs. Smaller streams end
// before their progress is of interest.
const worthAsking = 64 << 20

// estimatePatience is the timeout for an estimate. For an old bookmark zfs traverses the whole block
// tree, which may take longer than the receiver waits for the response.
const estimatePatience = 15 * time.Second

// estimate returns the size of a step in bytes, or 0 if unknown.
func (s *Server) estimate(ctx context.Context, g Grant, req pullBody, p plan, sr zfs.SendRequest) int64 {
	switch n := s.cfg.Board.stepBytes(req.Source, p.base.GUID, p.to.GUID); {
	case req.Token != "":
	case g.Stopping != nil, n >= 0 && n < worthAsking:
		return max(0, n)
	}
	ctx, cancel := context.WithTimeout(ctx, estimatePatience)
	defer cancel()
	n, err := s.cfg.Engine.Estimate(ctx, sr)
	if err != nil {
		return 0
	}
	return n
}

func (s *Server) choose(ctx context.Context, versions []zfs.Version, g Grant, req pullBody) (plan, error) {
	if doubtful := naming.DoubtfulCursors(versions); len(doubtful) > 0 {
		versions = slices.DeleteFunc(slices.Clone(versions), func(v zfs.Version) bool { return slices.Contains(doubtful, v) })
	}
	if _, here := find(versions, g.Until, false); g.Until != 0 && !here { // otherwise later states would be sent in its place
		return plan{}, fmt.Errorf("find the last snapshot to send, %s: %w", g.Until, zfs.ErrNotExist)
	}
	if versions = upTo(versions, g.Until, req.Have); g.LastOnly {
		versions = lastOnly(versions, req.Have)
	}
	past := map[zfs.GUID]bool{}
	if g.Past != nil && req.Want == 0 {
		maps.Copy(past, g.Past(req.Replica, req.Have, versions))
	}
	// If syncoid receives into the dataset, only its newest snapshot outlasts its next run as a base.
	if sync := naming.NewestSync(versions); naming.ToolRuns(sync) || sync.GUID != 0 && len(req.Have) > 0 {
		past[sync.GUID] = true
	}
	var skipped *Skipped
	if req.unfit.GUID != 0 && len(past) > 0 {
		skipped = s.skipUnfit(ctx, g, versions, req, past)
	}
	switch {
	case req.Token != "" && skipped != nil:
		return plan{}, fmt.Errorf("the interrupted stream does not fit, and a newer state does: %w", zfs.ErrTokenInvalid)
	case req.Token != "":
		info, err := s.cfg.Engine.DecodeToken(ctx, req.Token)
		if err != nil {
			return plan{}, fmt.Errorf("decode resume token: %v: %w", err, zfs.ErrTokenInvalid)
		}
		if info.Flags.Raw != g.Raw {
			return plan{}, fmt.Errorf("token is of a stream whose rawness is %v, the share's is %v: %w", info.Flags.Raw, g.Raw, zfs.ErrTokenInvalid)
		}
		return chooseResume(g.Dataset, versions, info, past)
	case req.Want != 0:
		return chooseExact(versions, req.Want)
	}
	p, err := choose(upTo(versions, req.until, req.Have), req.Have, past)
	p.step.Skipped = skipped
	return p, err
}

func (s *Server) send(w http.ResponseWriter, r *http.Request, g Grant, req pullBody, p plan, src zfs.Stream) {
	w.Header().Set("Trailer", headerResult)
	w.Header().Set(headerStep, string(encode(p.step)))
	var n int64
	var err error
	if len(p.run) > 0 {
		p, n, err = s.deliverRun(r.Context(), w, g, req, p, src)
	} else {
		n, err = s.deliver(w, r, req, p.step, src)
		err = cmp.Or(src.Close(), err) // the error of zfs send says more
	}
	log := s.cfg.Logger.With("share", req.Share, "replica", req.Replica, "from", p.step.From, "to", p.step.To, "bytes", n)
	if err != nil {
		w.Header().Set(headerResult, string(encodeError(err)))
		log.Warn("stream ended early", "err", err)
		return
	}
	s.keepBacklog(req, p, n)
	w.Header().Set(headerResult, "ok")
	log.Debug("stream sent", "kind", p.step.Kind)
}

// deliver sends the stream to the receiver: in the response body, or over a plain connection if both
// sides trust the network.
func (s *Server) deliver(w http.ResponseWriter, r *http.Request, req pullBody, step Step, src zfs.Stream) (int64, error) {
	moved := func(n int) { s.cfg.Sent(req.Share, req.Source, int64(n)) }
	if req.Plain && s.cfg.Door.trusts(r.RemoteAddr) && !s.cfg.Door.tooSmall(step) {
		return s.deliverPlain(w, r, src, moved)
	}
	w.WriteHeader(http.StatusOK)
	rc := http.NewResponseController(w)
	defer func() { _ = rc.SetWriteDeadline(time.Time{}) }() // the connection is reused
	// If the connection does not support deadlines, the receiver's stall timeout still applies.
	return s.copy(w, src, func() { _ = rc.SetWriteDeadline(time.Now().Add(s.cfg.StallTimeout)) }, moved)
}

func sendRequest(g Grant, token string, p plan) zfs.SendRequest {
	if token != "" {
		return zfs.SendRequest{ResumeToken: token}
	}
	sr := zfs.SendRequest{Dataset: g.Dataset, To: p.to.Name, Flags: p.flags}
	if p.base.GUID != 0 {
		mark := "@"
		if p.base.Kind == zfs.KindBookmark {
			mark = "#"
		}
		sr.From = mark + p.base.Name
	}
	return sr
}

// copy copies src to w. It calls arm before each write to set the stall deadline, and moved after each
// write.
func (s *Server) copy(w io.Writer, src io.Reader, arm func(), moved func(n int)) (int64, error) {
	pooled := s.buffers.Get().(*[]byte)
	defer s.buffers.Put(pooled)
	buf := *pooled
	var total int64
	for {
		n, rerr := src.Read(buf)
		if n > 0 {
			arm()
			if _, err := w.Write(buf[:n]); err != nil {
				return total, fmt.Errorf("write stream: %v: %w", err, ErrUnreachable)
			}
			total += int64(n)
			moved(n)
		}
		switch {
		case errors.Is(rerr, io.EOF):
			return total, nil
		case rerr != nil:
			return total, fmt.Errorf("read from sender: %w", rerr)
		}
	}
}
