package replicate

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"path"
	"time"

	"tarn/agent/catalog"
	"tarn/agent/naming"
	"tarn/agent/properties"
	"tarn/agent/stream"
	"tarn/zfs"
)

// startPull asks the source for the next step in the background, so that exports
// and reports go on during a long stream.
func (w *Worker) startPull(ctx context.Context, a action) error {
	staging := a.kind == doPullStaging
	target := w.l.dataset()
	if staging {
		target = w.l.staging()
		if err := w.parent(ctx, w.l.root()+"/"+stagingDir); err != nil {
			return fmt.Errorf("make staging area: %w", err)
		}
	}
	if !staging && w.crowding() {
		return errCrowding
	}
	ctx, cancel := context.WithCancel(ctx)
	w.pull = &running{cancel: cancel, done: make(chan pullResult, 1), staging: staging}
	w.s.pulling, w.s.wantPull, w.s.asked = true, false, w.s.news
	job, done := w.job(a, target), w.pull.done
	go func() {
		r := w.transfer(ctx, job)
		r.staging = staging
		done <- r
	}()
	return nil
}

// pullJob is all that a pull in the background knows of the worker's state.
type pullJob struct {
	req    stream.Request
	target string
	raw    bool
	// known are the versions that the target had when it was looked at last.
	known zfs.History
	// askProperties has the source asked for the share's properties first. A full stream sets them
	// with setProperties.
	askProperties, setProperties bool
}

func (w *Worker) job(a action, target string) pullJob {
	p := &w.s.props
	job := pullJob{req: w.request(a), target: target, raw: w.s.a.GetEncrypted()}
	job.req.Flags = cmp.Or(w.s.lighter, job.req.Flags)
	if a.kind == doPullStaging {
		job.askProperties, job.setProperties = true, !w.s.bareStream
	} else {
		job.known, job.askProperties = w.s.f.versions, p.ask || p.source != job.req.Source.GetReplicaId()
	}
	p.ask = false
	return job
}

func (w *Worker) request(a action) stream.Request {
	s, f := w.s.a, &w.s.f
	req := stream.Request{
		Source: s.GetSource(), Share: s.GetShareId(), Replica: s.GetReplicaId(), Epoch: s.GetEpoch(),
		RateLimit: s.GetOptions().GetRateLimit(), Want: a.want, Can: w.cfg.Can,
	}
	if a.want != 0 {
		req.Source, req.Share = s.GetCloneSource().GetSource(), s.GetCloneSource().GetShareId()
	}
	if a.kind == doPullStaging {
		if f.staging != nil {
			req.Token, req.Flags = f.staging.ResumeToken, local(*f.staging, markFlags)
		}
		return req
	}
	req.Have, req.Token, req.Flags = w.s.have(), f.ds.ResumeToken, f.flags()
	if req.Flags == "" {
		req.Flags = w.s.otherFlags
	}
	return req
}

// transfer does one step: ask, receive, verify that the GUID arrived.
func (w *Worker) transfer(ctx context.Context, job pullJob) (r pullResult) {
	r.begun, r.source = time.Now(), job.req.Source.GetReplicaId()
	receive := zfs.ReceiveRequest{Raw: job.raw, Resumable: true, Properties: map[string]string{}}
	if r.properties, r.err = w.beforePull(ctx, job, &receive); r.err != nil {
		return r
	}
	p, err := w.cfg.Source.Pull(ctx, job.req)
	if err != nil {
		r.err = err
		return r
	}
	w.phase("plan", r.begun)
	r.step = p.Step
	if p.Step.UpToDate() {
		return r
	}
	// The promotion may end as soon as the final snapshot is here.
	if naming.IsFinal(p.Step.ToName, job.req.Epoch) && r.properties == nil {
		r.askedAgain = time.Now()
		if r.properties, r.err = w.askProperties(ctx, job.req); r.err != nil {
			p.Close()
			return r
		}
	}
	// Another tool may have given a snapshot here the same name.
	r.step.ToName = unusedAmong(job.known, p.Step.ToName)
	receive.Target, receive.Expect, receive.Properties[markFlags] = job.target+"@"+r.step.ToName, p.Step.To, p.Step.Flags
	return w.receive(ctx, job, r, p, receive)
}

// beforePull does the work for which the source's sender would otherwise wait, and completes receive. It
// returns the share's properties if the job asks for them.
func (w *Worker) beforePull(ctx context.Context, job pullJob, receive *zfs.ReceiveRequest) (share *stream.Properties, err error) {
	if w.cfg.Lacks.ReceiveChecks && len(job.req.Have) > 0 {
		if receive.Have, err = w.present(ctx, job.target, job.known); err != nil {
			return nil, err
		}
	}
	if !job.askProperties {
		return nil, nil
	}
	if share, err = w.askProperties(ctx, job.req); err != nil || !job.setProperties {
		return share, err
	}
	base, err := allProperties(ctx, w.cfg.Engine, w.l.root())
	receive.Properties = properties.Initial(share.Values, base)
	return share, err
}

func (w *Worker) receive(ctx context.Context, job pullJob, r pullResult, p *stream.Pull, req zfs.ReceiveRequest) pullResult {
	w.mu.Lock()
	w.view.pull = p
	p.SetRate(w.assigned.GetOptions().GetRateLimit()) // it may have changed since the request
	w.mu.Unlock()
	// The rate of a stream that takes hours is of interest before its end.
	p.Moved = func(n int) { w.hooks.Bytes(w.cfg.ShareID, w.cfg.ReplicaID, int64(n)) }
	received := time.Now()
	err := w.cfg.Engine.Receive(ctx, req, p)
	sent := finish(p, err)
	w.phase("receive", received)
	w.mu.Lock()
	w.view.pull = nil
	w.mu.Unlock()
	r.bytes = p.Bytes()
	return w.verify(ctx, job.target, r, job.known, err, sent)
}

// finish ends a pull and gives the sender's own result, if that matters: what stopped the
// receive by itself is told at once, whatever the source does.
func finish(p *stream.Pull, received error) error {
	if received != nil && !broken(received) {
		p.Close()
		return nil
	}
	return p.Finish()
}

// present are the versions of target: those known, if the newest is still there. A newer
// one that somebody else made is seen by zfs receive itself.
func (w *Worker) present(ctx context.Context, target string, known []zfs.Version) ([]zfs.Version, error) {
	if newest := zfs.History(known).Newest(); newest.GUID != 0 {
		found, err := w.cfg.Engine.Named(ctx, target+"@"+newest.Name)
		if err == nil && found[0].GUID == newest.GUID {
			return known, nil
		}
	}
	have, err := w.cfg.Engine.Versions(ctx, target)
	if err != nil {
		return nil, fmt.Errorf("list versions: %w", err)
	}
	return have, nil
}

// verify decides by the only thing that counts: the target has the snapshot.
// Of an increment that is asked by name, which costs the same however many snapshots
// there are.
func (w *Worker) verify(ctx context.Context, target string, r pullResult, known []zfs.Version, received, sent error) pullResult {
	begun := time.Now()
	defer func() { w.phase("verify", begun) }()
	r.asked = catalog.Now()
	if len(known) > 0 && received == nil && sent == nil {
		found, err := w.cfg.Engine.Named(ctx, target+"@"+r.step.ToName)
		if err == nil && found[0].GUID == r.step.To {
			r.got = found[0]
			return r
		}
	}
	versions, err := w.cfg.Engine.Versions(ctx, target)
	if _, ok := zfs.History(versions).Find(r.step.To); ok {
		r.versions = versions
		return r
	}
	switch newest := zfs.History(versions).Newest(); {
	case len(known) > 0 && newest.GUID != 0 && naming.IsForeign(newest.Name) && newest.GUID != zfs.History(known).Newest().GUID:
		r.err = errOvertaken
	case received == nil && sent == nil && err == nil:
		r.err = fmt.Errorf("receive ended well but snapshot %s is not there: %w", r.step.To, zfs.ErrStreamCorrupt)
	case received == nil && sent == nil:
		r.err = fmt.Errorf("read received snapshot back: %w", err)
	case sent != nil && (received == nil || broken(received)):
		// Why the sender stopped says more than that the stream was short.
		r.err = sent
	default:
		r.err = fmt.Errorf("receive %s: %w", r.step.ToName, w.noRoom(ctx, target, received))
	}
	return r
}

// broken reports that a receive failed only because its stream did.
func broken(err error) bool {
	return errors.Is(err, zfs.ErrStreamTruncated) || errors.Is(err, stream.ErrUnreachable) ||
		errors.Is(err, stream.ErrStalled) || errors.Is(err, context.Canceled)
}

// noRoom adds to the failure of a receive which quota may be behind it: ZFS says that there
// is no space where a dataset above the target has none left, and the pool may have plenty.
func (w *Worker) noRoom(ctx context.Context, target string, err error) error {
	if !errors.Is(err, zfs.ErrNoSpace) && !errors.Is(err, zfs.ErrQuota) {
		return err
	}
	for above := path.Dir(target); above != "."; above = path.Dir(above) {
		d, lookErr := w.cfg.Engine.Dataset(ctx, above)
		if lookErr == nil && d.Quota != 0 {
			return fmt.Errorf("%w; %s has a quota of %d bytes, not by tarn, and uses %d: raise it, or lift it with `zfs set quota=none %s`",
				err, above, d.Quota, d.Used, above)
		}
	}
	return err
}

// pullDone is the result of the running pull; nil blocks when none runs.
func (w *Worker) pullDone() <-chan pullResult {
	if w.pull == nil {
		return nil
	}
	return w.pull.done
}

// stopPull ends a running pull and waits for it. What arrived stays resumable.
func (w *Worker) stopPull() {
	if w.pull == nil {
		return
	}
	w.pull.cancel()
	<-w.pull.done
	w.pull, w.s.pulling, w.stale, w.s.props.ask = nil, false, true, true
}

func (w *Worker) unfollow() {
	if w.follow == nil {
		return
	}
	w.follow.Stop()
	w.follow, w.source = nil, ""
	w.mu.Lock()
	w.view.follow = nil
	w.mu.Unlock()
}

// abort drops half a receive and tells how much that was.
func (w *Worker) abort(ctx context.Context, d *zfs.Dataset, reason string) error {
	info, known := w.cfg.Engine.DecodeToken(ctx, d.ResumeToken)
	if err := ignore(w.cfg.Engine.AbortReceive(ctx, d.Name), zfs.ErrNotResumable); err != nil {
		return err
	}
	if known == nil {
		w.hooks.Discarded(reason, info.Bytes)
	}
	return nil
}
