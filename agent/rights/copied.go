package rights

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"sync"

	"tarn/agent/lease"
	"tarn/agent/stream"
	"tarn/internal/durable"
	tarnv1 "tarn/proto/tarn/v1"
)

// copiedDir, in the data directory, has an empty file for each replica that another host has followed. That host
// may have the data, and so no right to such a replica outlasts a boot.
const copiedDir = "copied"

// copiedReplicas keeps copiedDir. savedRights.mu guards it, except for safe.
type copiedReplicas struct {
	dir, host string
	// saved has a key for each copied replica. The value is false until its file in copiedDir has been written.
	saved map[string]bool
	// safe has the copied replicas for which no right of a later boot is left on disk.
	safe sync.Map
}

func (c *copiedReplicas) load() error {
	entries, err := os.ReadDir(c.dir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("read which shares have had copies: %w", err)
	}
	c.saved = map[string]bool{}
	for _, e := range entries {
		c.saved[e.Name()] = true
	}
	return nil
}

// isFollowed reports whether another host may pull from a replica.
func (c *copiedReplicas) isFollowed(as *tarnv1.Assignment) bool {
	return slices.ContainsFunc(as.GetPeers(), func(p *tarnv1.Peer) bool { return p.GetHostId() != c.host })
}

// note records a replica that is followed. If its file cannot be written, the next call tries again.
func (c *copiedReplicas) note(as *tarnv1.Assignment) {
	id := as.GetReplicaId()
	if saved, known := c.saved[id]; !saved && (known || c.isFollowed(as)) {
		c.saved[id] = errors.Join(os.MkdirAll(c.dir, 0o700), os.WriteFile(filepath.Join(c.dir, id), nil, 0o600)) == nil
	}
}

// covers reports whether the replica of a right, or that of its group, has been followed.
func (c *copiedReplicas) covers(r lease.Right) bool {
	_, own := c.saved[r.ReplicaID]
	_, group := c.saved[r.Terms.Owner]
	return own || group
}

// forget drops the record of a replica that has left the host.
func (s *savedRights) forget(replicaID string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.replicas.Assignment(replicaID) == nil && s.replicas.Revision() > 0 {
		delete(s.copied.saved, replicaID)
		s.copied.safe.Delete(replicaID)
		_ = os.Remove(filepath.Join(s.copied.dir, replicaID)) // a file that stays does no harm
	}
}

// beforeStream returns nil once no boot can make this host write to a replica that another host is about to get.
func (s *savedRights) beforeStream(as *tarnv1.Assignment) error {
	id := as.GetReplicaId()
	if _, safe := s.copied.safe.Load(id); safe || !s.copied.isFollowed(as) {
		return nil
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.copied.note(as)
	for other, file := range s.files {
		if !file.right.Terms.AfterBoot || other != id && file.right.Terms.Owner != id {
			continue
		}
		if err := s.remove(other); err != nil {
			return fmt.Errorf("no copy is sent while this host would write to the share after a boot: %w", err)
		}
		s.changed.Send()
	}
	_ = errors.Join(durable.SyncDir(s.copied.dir), durable.SyncDir(filepath.Dir(s.copied.dir))) // a full disk must not stop the copies
	s.copied.safe.Store(id, true)
	return nil
}

// Authorize implements stream.Config.Authorize.
func (l *Holder) Authorize(peerHostID, shareID, replicaID string) (stream.Grant, error) {
	grant, err := l.replicas.Authorize(peerHostID, shareID, replicaID)
	if err == nil {
		err = l.saved.beforeStream(l.replicas.Assignment(replicaID))
	}
	return grant, err
}
