package stream

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"net"
	"net/http"
	"os"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"golang.org/x/time/rate"
	"google.golang.org/protobuf/types/known/durationpb"

	tarnv1 "tarn/proto/tarn/v1"
	"tarn/zfs"
)

// Pull is a running stream from a source. Read it to the end, then Finish.
// Progress may be called from any goroutine, the rest from one.
type Pull struct {
	// Step describes the stream's content.
	Step Step
	// Moved, if set before the first Read, is called with the size of each chunk that arrives.
	Moved func(n int)

	ctx     context.Context // of this request; cancelling it aborts the read
	cancel  context.CancelCauseFunc
	resp    *http.Response
	plain   *net.TCPConn // carries the data if they are not in the response body
	nothing func()       // called if plain closes before the first byte: the source may have rejected it
	buffers *sync.Pool   // of *[]byte, bufferSize
	limit   atomic.Pointer[rate.Limiter]
	ceiling int64 // bytes per second that this host allows; 0 is none
	stall   time.Duration
	// patience is the timeout of Finish.
	patience time.Duration
	started  time.Time
	done     atomic.Int64
}

func newPull(ctx context.Context, cancel context.CancelCauseFunc, step Step, resp *http.Response, limit int64, c *Client) *Pull {
	p := &Pull{
		Step: step, ctx: ctx, cancel: cancel, resp: resp, stall: c.cfg.StallTimeout, patience: endPatience, started: time.Now(), buffers: c.buffers, ceiling: c.cfg.MaxRate,
	}
	p.SetRate(limit)
	return p
}

// SetRate changes the rate limit of a running stream. With 0, only ClientConfig.MaxRate applies. It
// may be called from any goroutine.
func (p *Pull) SetRate(bytesPerSecond int64) {
	if p.ceiling > 0 && (bytesPerSecond == 0 || bytesPerSecond > p.ceiling) {
		bytesPerSecond = p.ceiling
	}
	now := p.limit.Load()
	switch {
	case bytesPerSecond <= 0:
		p.limit.Store(nil)
	case now == nil || now.Limit() != rate.Limit(bytesPerSecond):
		// A burst of a tenth of a second lets small steps finish quickly and keeps the traffic smooth.
		burst := max(int(min(bytesPerSecond/10, bufferSize)), 4<<10)
		p.limit.Store(rate.NewLimiter(rate.Limit(bytesPerSecond), burst))
	}
}

// Read reads stream data. It fails with ErrStalled if no data arrive within the stall timeout. Time
// between calls does not count.
func (p *Pull) Read(b []byte) (int, error) {
	n, err := p.read(b[:min(len(b), p.maxChunk())])
	return n, p.account(n, err)
}

func (p *Pull) read(b []byte) (int, error) {
	if p.plain != nil {
		p.arm()
		return p.plain.Read(b)
	}
	watch := time.AfterFunc(p.stall, func() { p.cancel(ErrStalled) })
	defer watch.Stop()
	return p.resp.Body.Read(b)
}

// WriteTo copies the whole stream to w, with splice(2) where possible. io.Copy calls it instead of
// Read. The rate limit and the stall timeout apply as in Read.
func (p *Pull) WriteTo(w io.Writer) (int64, error) {
	begun := p.done.Load()
	var err error
	if in, ok := w.(zfs.Inlet); ok && p.plain != nil {
		err = p.splice(in)
	} else {
		buf := p.buffers.Get().(*[]byte)
		defer p.buffers.Put(buf)
		// The wrappers hide WriteTo, which would recurse, and ReadFrom, which would use a smaller
		// buffer.
		_, err = io.CopyBuffer(struct{ io.Writer }{w}, struct{ io.Reader }{p}, *buf)
	}
	return p.done.Load() - begun, err
}

func (p *Pull) splice(in zfs.Inlet) error {
	for {
		n, err := in.Take(p.plain, p.maxChunk(), p.arm)
		if err = p.account(n, err); errors.Is(err, io.EOF) {
			return nil
		}
		if err != nil {
			return err
		}
	}
}

func (p *Pull) arm() { _ = p.plain.SetReadDeadline(time.Now().Add(p.stall)) }

// maxChunk returns the most bytes that one read may take under the rate limit.
func (p *Pull) maxChunk() int {
	limit := p.limit.Load()
	if limit == nil {
		return math.MaxInt
	}
	return limit.Burst()
}

// pause waits until the rate limiter allows n bytes. n may exceed the limiter's burst if the limit
// changed after the read.
func (p *Pull) pause(n int) error {
	for n > 0 {
		limit := p.limit.Load()
		if limit == nil {
			return nil
		}
		part := min(n, limit.Burst())
		if err := limit.WaitN(p.ctx, part); err != nil {
			return err
		}
		n -= part
	}
	return nil
}

// account counts n received bytes and waits for the rate limiter. It returns the read error err as
// classified by explainError.
func (p *Pull) account(n int, err error) error {
	p.done.Add(int64(n))
	if n > 0 && p.Moved != nil {
		p.Moved(n)
	}
	if err != nil && p.plain != nil && p.done.Load() == 0 {
		p.nothing()
	}
	if err != nil && !errors.Is(err, io.EOF) {
		err = p.explainError(err)
	}
	if lerr := p.pause(n); lerr != nil && err == nil {
		err = p.explainError(lerr)
	}
	return err
}

// explainError classifies a read error. The cause of a cancelled context takes precedence over the
// socket's error. EPIPE from splice means that the local pipe's reader has gone, and is not blamed on
// the source.
func (p *Pull) explainError(err error) error {
	if errors.Is(err, syscall.EPIPE) {
		return fmt.Errorf("write stream: %w", err)
	}
	if cause := context.Cause(p.ctx); cause != nil {
		return fmt.Errorf("read stream: %w", cause)
	}
	if errors.Is(err, os.ErrDeadlineExceeded) {
		return fmt.Errorf("read stream: %w", ErrStalled)
	}
	return fmt.Errorf("read stream: %v: %w", err, ErrUnreachable)
}

// endPatience is how long Finish waits for the sender's result after the last byte. The sender needs
// this time to wait for its zfs send to exit.
const endPatience = 10 * time.Second

// Finish reads the rest of the stream, closes it, and returns the sender's result. If a receive failed
// because its stream ended early, that result is the better explanation. Finish returns ErrStalled
// after 10 s. Call Close instead if the result is not needed.
func (p *Pull) Finish() error {
	if p.resp == nil {
		return nil
	}
	defer p.Close()
	late := time.AfterFunc(p.patience, func() { p.cancel(fmt.Errorf("the sender did not say how it ended: %w", ErrStalled)) })
	defer late.Stop()
	// A receiver stops reading at the stream's last record, but the trailer is available only after
	// EOF.
	if _, err := io.CopyN(io.Discard, p, bufferSize); !errors.Is(err, io.EOF) {
		if err == nil {
			return fmt.Errorf("receiver stopped before the end of the stream: %w", ErrUnknown)
		}
		return err
	}
	if p.plain != nil {
		if err := p.readTrailer(); err != nil {
			return err
		}
	}
	switch result := p.resp.Trailer.Get(headerResult); result {
	case "ok":
		return nil
	case "":
		return fmt.Errorf("stream without the sender's result: %w", ErrUnreachable)
	default:
		return decodeError([]byte(result))
	}
}

// readTrailer reads the HTTP response to its end after the data came over a plain connection.
func (p *Pull) readTrailer() error {
	watch := time.AfterFunc(p.stall, func() { p.cancel(ErrStalled) })
	defer watch.Stop()
	if _, err := io.Copy(io.Discard, io.LimitReader(p.resp.Body, maxHeaderBytes)); err != nil {
		return p.explainError(err)
	}
	return nil
}

// Close aborts the stream if it is still running, and releases its connections.
func (p *Pull) Close() {
	if p.resp == nil {
		return
	}
	p.cancel(nil)
	_ = p.resp.Body.Close()
	if p.plain != nil {
		_ = p.plain.Close()
	}
}

// Bytes returns the number of bytes received so far.
func (p *Pull) Bytes() int64 { return p.done.Load() }

// Progress returns the stream's current progress. The rate is the average since the start.
func (p *Pull) Progress() *tarnv1.TransferProgress {
	done, elapsed := p.done.Load(), time.Since(p.started)
	t := &tarnv1.TransferProgress{
		Kind: p.Step.Kind, FromGuid: uint64(p.Step.From), ToGuid: uint64(p.Step.To),
		ExpectedBytes: p.Step.Estimate, DoneBytes: done, Elapsed: durationpb.New(elapsed),
	}
	if limit := p.limit.Load(); limit != nil {
		t.RateLimit = int64(limit.Limit())
	}
	if s := elapsed.Seconds(); s > 0 {
		t.BytesPerSecond = float64(done) / s
	}
	if left := p.Step.Estimate - done; left > 0 && t.BytesPerSecond > 0 {
		t.Eta = durationpb.New(time.Duration(float64(left) / t.BytesPerSecond * float64(time.Second)))
	}
	return t
}
