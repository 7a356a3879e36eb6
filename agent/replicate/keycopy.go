package replicate

import (
	"context"
	"errors"
	"slices"
	"time"

	"tarn/agent/keys"
	"tarn/agent/stream"
	tarnv1 "tarn/proto/tarn/v1"
)

// A key that lies on one system disk makes all copies worthless when that dies. So the ordinary hosts of the copies fetch it
// from the owner, if the share's tarn:copy_key lets them. Both hosts check that.

// keyFor returns stream.Grant.Key for the host of a peer. The caller holds w.mu.
func (w *Worker) keyFor(hostID string) func() ([]byte, error) {
	getsKey := func(p *tarnv1.Peer) bool { return p.GetHostId() == hostID && p.GetGetsKey() }
	if w.cfg.Keys == nil || !slices.ContainsFunc(w.assigned.GetPeers(), getsKey) {
		return nil
	}
	onlyMade := w.assigned.GetKeyCopying() != tarnv1.KeyCopying_KEY_COPYING_ALWAYS
	return func() ([]byte, error) { return w.cfg.Keys.Give(w.cfg.ShareID, onlyMade) }
}

// wantsKey reports whether a copy is to have the key file, and lacks it.
func (w *Worker) wantsKey() bool {
	a := w.s.a
	follows := w.s.following() && a.GetSource() != nil && w.s.f.ds != nil
	if !follows || a.GetKeyCopying() == tarnv1.KeyCopying_KEY_COPYING_UNSPECIFIED || w.cfg.Keys == nil {
		return false
	}
	return errors.Is(w.cfg.Keys.Check(w.cfg.ShareID), keys.ErrMissing)
}

// fetchKey asks the source for a key that the copy wants, if it is time. A failure is no error of the replica, which follows
// without a key; the leader reports a key that stays on one host.
func (w *Worker) fetchKey(ctx context.Context) {
	if time.Now().Before(w.key.fetchAt) || !w.wantsKey() {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, keyEvery) // the worker does nothing else meanwhile
	defer cancel()
	a := w.s.a
	key, err := w.cfg.Source.Key(ctx, stream.Request{Source: a.GetSource(), Share: a.GetShareId(), Replica: a.GetReplicaId(), Epoch: a.GetEpoch()})
	defer clear(key)
	if err == nil {
		err = w.cfg.Keys.Receive(w.cfg.ShareID, key)
	}
	if err != nil {
		w.key.fetchAt = time.Now().Add(keyFetchEvery)
		w.log.Debug("the copy has not got the encryption key", "err", err)
		return
	}
	w.log.Info("got the encryption key from the active replica's host", "file", w.cfg.Keys.Path(w.cfg.ShareID))
}

// keyFetchEvery is the interval between requests for a key.
const keyFetchEvery = 30 * time.Second
