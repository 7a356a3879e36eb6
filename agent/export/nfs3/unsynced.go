package nfs3

import (
	"errors"
	"os"
)

// maxUnsynced bounds the files that one tree keeps open.
const maxUnsynced = 64

// unsynced holds open descriptors of files with uncommitted writes. The kernel reports a failed
// write-back to descriptors that were open at the time, and may have forgotten it when COMMIT reopens
// the file. A tree that is a mountpoint keeps no descriptors, because they would block an unmount; ZFS
// suspends a pool whose writes fail instead. The map is guarded by tree.mu.
type unsynced map[node]*os.File

// keep holds f open until the next COMMIT. If it returns false, the caller must close f.
func (p *place) keep(n node, f *os.File) bool {
	p.mu.Lock()
	if p.rules.Mount || p.unsynced[n] != nil {
		p.mu.Unlock()
		return false
	}
	var oldest *os.File
	if len(p.unsynced) >= maxUnsynced {
		for other, open := range p.unsynced {
			oldest = open
			delete(p.unsynced, other)
			break
		}
	}
	p.unsynced[n] = f
	p.mu.Unlock()
	if oldest != nil {
		// A failed sync resets the write verifier, so the client resends its writes.
		_ = errors.Join(p.sync(oldest), oldest.Close())
	}
	return true
}

// take removes and returns the kept descriptor of a node, or nil. The caller closes it.
func (t *tree) take(n node) *os.File {
	t.mu.Lock()
	defer t.mu.Unlock()
	f := t.unsynced[n]
	delete(t.unsynced, n)
	return f
}

// closeUnsynced closes all kept descriptors without syncing them, so their writes remain uncommitted.
func (t *tree) closeUnsynced() {
	t.mu.Lock()
	defer t.mu.Unlock()
	for n, f := range t.unsynced {
		_ = f.Close()
		delete(t.unsynced, n)
	}
}
