package api

import (
	"context"
	"errors"
	"iter"
	"slices"
	"sync"
	"time"

	"connectrpc.com/connect"

	"tarn/controlplane/backup"
	"tarn/controlplane/gate"
	"tarn/internal/cause"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/raftfsm"
)

const (
	// backupPiece is the number of backup bytes in one response.
	backupPiece = 1 << 20
	// maxDownloads limits the concurrent downloads on one node, because each keeps a view of the state
	// in memory.
	maxDownloads = 4
	// downloadLife is how long a download may be idle before it is discarded.
	downloadLife = 2 * time.Minute
)

// downloads holds the backups that are being read from this node. The zero value is ready to use.
type downloads struct {
	mu   sync.Mutex
	open []*download
}

// download is one backup that a client is reading, made from a fixed view of the state. Its mutex is
// held while a piece is produced.
type download struct {
	id   string
	used time.Time   // guarded by downloads.mu
	idle *time.Timer // idle timer; set by downloads.add

	mu    sync.Mutex
	next  func() ([]byte, error, bool)
	stop  func()
	piece *tarnv1.ReadBackupResponse // the piece returned last
	count uint64                     // its number
	ahead []byte                     // the next piece; nil at the end
}

// ReadBackup implements tarnv1connect.OperatorServiceHandler. It runs on the leader, so that a backup
// contains every change that was acknowledged before it began.
func (s *operators) ReadBackup(ctx context.Context, req *tarnv1.ReadBackupRequest) (*tarnv1.ReadBackupResponse, error) {
	if _, err := s.Log.ReadIndex(ctx); err != nil {
		return nil, err
	}
	if req.GetId() != "" {
		d, ok := s.backups.find(req.GetId(), time.Now())
		if !ok {
			return nil, gate.NotFound("backup", req.GetId())
		}
		return d.read(req.GetPiece())
	}
	d, err := s.newDownload(gate.From(ctx).Grant == gate.Offsite)
	if err != nil {
		return nil, err
	}
	s.backups.add(d, time.Now())
	s.Logger.Info("a control-plane backup is read", "actor", gate.From(ctx).Actor(), "backup", d.id)
	return d.read(0)
}

// newDownload begins a backup. A sealed one can be read only with the key of the authority.
func (s *operators) newDownload(sealed bool) (*download, error) {
	v := s.State.View()
	pieces := backup.Chunks(s.backupInfo(v), v, backupPiece)
	if sealed {
		if s.Authority.CA == nil {
			return nil, gate.Refused(cause.Misconfigured, "", "the leader has no key of the authority, which encrypts the control-plane backups for off-site hosts")
		}
		secret, err := s.Authority.CA.KeyPEM()
		if err != nil {
			return nil, err
		}
		pieces = backup.Seal(secret, pieces)
	}
	next, stop := iter.Pull2(pieces)
	d := &download{id: newID(), next: next, stop: stop}
	if err := d.advance(); err != nil {
		stop()
		return nil, err
	}
	d.piece = nil // piece 0 has not been returned yet
	return d, nil
}

func (s *operators) backupInfo(v *raftfsm.View) backup.Info {
	_, _, term := s.Cluster.Leader()
	info := backup.Describe(v)
	info.TakenAt, info.Version, info.NodeID, info.Term = time.Now().UTC(), s.Version, s.NodeID, term
	// Record the members as far as they are known: a restore contacts them first.
	servers, _ := s.Cluster.Servers()
	for _, m := range servers {
		info.Servers = append(info.Servers, backup.Server{ID: m.ID, Address: m.Addr, Voter: m.Voter})
	}
	return info
}

// advance produces the next piece and stores it in d.ahead.
func (d *download) advance() error {
	data, err, ok := d.next()
	if err != nil {
		return err
	}
	d.ahead = nil
	if ok {
		d.ahead = slices.Clone(data)
	}
	return nil
}

// read returns the piece with the given number, which must be the next one or, for a retry, the
// previous one.
func (d *download) read(number uint64) (*tarnv1.ReadBackupResponse, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	switch {
	case d.piece != nil && number == d.count:
		return d.piece, nil
	case d.piece == nil && number == 0:
	case d.piece != nil && !d.piece.GetLast() && number == d.count+1:
		d.count = number
	default:
		return nil, gate.Refused(cause.Conflict, "piece", "pieces are read one after the other; begin again without an id")
	}
	data := d.ahead
	if err := d.advance(); err != nil {
		return nil, err
	}
	d.piece = &tarnv1.ReadBackupResponse{Id: d.id, Data: data, Last: d.ahead == nil}
	return d.piece, nil
}

func (l *downloads) find(id string, now time.Time) (*download, bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, d := range l.open {
		if d.id == id {
			d.used = now
			d.idle.Reset(downloadLife)
			return d, true
		}
	}
	return nil, false
}

// add registers a download and starts its idle timer. If there are more than maxDownloads, it ends the
// least recently used one.
func (l *downloads) add(d *download, now time.Time) {
	l.mu.Lock()
	defer l.mu.Unlock()
	d.used, d.idle = now, time.AfterFunc(downloadLife, func() { l.forget(d, time.Now()) })
	l.open = append(l.open, d)
	slices.SortFunc(l.open, func(a, b *download) int { return b.used.Compare(a.used) })
	for len(l.open) > maxDownloads {
		last := l.open[len(l.open)-1]
		last.idle.Stop()
		last.end()
		l.open = l.open[:len(l.open)-1]
	}
}

// forget ends a download whose idle timer has fired, unless it has been used since.
func (l *downloads) forget(d *download, now time.Time) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if now.Sub(d.used) < downloadLife {
		return
	}
	l.open = slices.DeleteFunc(l.open, func(other *download) bool { return other == d })
	d.end()
}

var errBackupEnded = connect.NewError(connect.CodeUnavailable, errors.New("the copy was given up; begin again"))

// end releases the download's view of the state. It waits for a piece that is being produced.
func (d *download) end() {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.stop()
	d.ahead, d.next = nil, func() ([]byte, error, bool) { return nil, errBackupEnded, false }
}
