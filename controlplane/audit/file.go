package audit

import (
	"bytes"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"sync"
	"syscall"
	"time"

	"golang.org/x/time/rate"
	"google.golang.org/protobuf/encoding/protojson"

	tarnv1 "tarn/proto/tarn/v1"
	"tarn/raftfsm"
)

// FileName is the name of the current audit file. Full files are renamed; see asideName.
const FileName = "audit.log"

// Kinds of an Entry.
const (
	KindOpened = "opened" // the node opened the file
	KindRecord = "record" // a decision of the cluster
	KindIntent = "intent" // a destructive call that is about to be proposed
	KindDenied = "denied" // a call or connection that was refused for lack of rights
	KindPolicy = "policy" // the node began to use another policy
	KindForked = "forked" // the cluster's records differ from the file's, after a restore from a backup
)

// RefusedDir is the subdirectory for the files of refusals. They are kept apart so that entries which
// any stranger can cause do not push the other entries out.
const RefusedDir = "refused"

const (
	// rotateAt is the size in bytes at which the file is rotated.
	rotateAt = 64 << 20
	// refusedRotateAt is the same for files of refusals.
	refusedRotateAt = 16 << 20
	// keepFull is the number of rotated files that are kept. It is bounded because a full disk would
	// stop the Raft log.
	keepFull = 16
)

// Entry is the JSON part of one line of an audit file. The line begins with hex(SHA-256(hash of the
// previous line, this JSON)).
type Entry struct {
	N    uint64    `json:"n"` // 1 for the node's first line, without gaps
	At   time.Time `json:"at"`
	Node string    `json:"node"`
	Kind string    `json:"kind"`
	// Record is the AuditRecord of KindRecord, as JSON.
	Record json.RawMessage `json:"record,omitempty"`

	Actor  string `json:"actor,omitempty"`
	Remote string `json:"remote,omitempty"`
	// Via is the control-plane node that relayed the request.
	Via       string `json:"via,omitempty"`
	Project   string `json:"project,omitempty"`
	Action    string `json:"action,omitempty"`
	RequestID string `json:"request_id,omitempty"`
	Reason    string `json:"reason,omitempty"`
	Details   string `json:"details,omitempty"`
	// Suppressed counts refusals that were not written, because there were too many.
	Suppressed int `json:"suppressed,omitempty"`
}

// File is a node's audit file. It is rotated when full, and the newest rotated files are kept. It is
// safe for concurrent use.
type File struct {
	dir, node string
	limit     int64
	log       *slog.Logger
	refused   *File // the file of refusals; nil in that file itself

	mu   sync.Mutex
	f    *os.File
	size int64
	n    uint64
	last [sha256.Size]byte
	// record is the newest audit record in the file.
	record *tarnv1.AuditRecord
	denied suppressor
}

// Open opens the audit file in dir for appending, and creates dir with mode 0700 if needed. It removes
// a last line that a crash cut short, since that write was never acknowledged. A file with a broken
// hash chain has been tampered with: Open moves it aside and logs an error. Refusals go to a second
// file of the same format in RefusedDir.
func Open(dir, node string, log *slog.Logger) (*File, error) {
	l, err := open(dir, node, log)
	if err != nil {
		return nil, err
	}
	if l.refused, err = open(filepath.Join(dir, RefusedDir), node, log); err != nil {
		return nil, errors.Join(err, l.f.Close())
	}
	l.refused.limit = refusedRotateAt
	return l, nil
}

func open(dir, node string, log *slog.Logger) (*File, error) {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return nil, fmt.Errorf("make audit directory: %w", err)
	}
	l := &File{dir: dir, node: node, limit: rotateAt, log: log, denied: newSuppressor()}
	err := l.resume(log)
	if errors.Is(err, ErrChain) || errors.Is(err, raftfsm.ErrAudit) {
		aside := filepath.Join(dir, fmt.Sprintf("broken-%d.log", time.Now().UnixNano()))
		log.Error("the audit file was changed; it is set aside and a new one begun", "file", aside, "err", err)
		if err = os.Rename(filepath.Join(dir, FileName), aside); err == nil {
			err = l.resume(log)
		}
	}
	if err != nil {
		return nil, fmt.Errorf("open audit file: %w", err)
	}
	if err := l.write(Entry{Kind: KindOpened}, false); err != nil {
		// A full disk must not keep a node from starting: until it can write,
		// destructive calls are refused.
		log.Error("the audit file cannot be written", "err", err)
	}
	return l, nil
}

func (l *File) resume(log *slog.Logger) error {
	// O_NOFOLLOW: a symbolic link could redirect the node's writes to another file.
	f, err := os.OpenFile(filepath.Join(l.dir, FileName), os.O_RDWR|os.O_CREATE|os.O_APPEND|syscall.O_NOFOLLOW, 0o600)
	if err != nil {
		return err
	}
	end, err := scan(f, chain{})
	if err == nil {
		err = f.Truncate(end.size)
	}
	if err != nil {
		return errors.Join(err, f.Close())
	}
	l.f, l.size, l.n, l.last, l.record = f, end.size, end.n, end.last, end.record
	if l.n == 0 {
		l.resumeAfterFull(log)
	}
	return nil
}

// resumeAfterFull continues the hash chain from the end of the last rotated file, if there is one.
func (l *File) resumeAfterFull(log *slog.Logger) {
	files, err := Files(l.dir)
	if err != nil || len(files) < 2 {
		return
	}
	before, err := VerifyFile(files[len(files)-2])
	if err != nil {
		log.Error("a full audit file was changed; a new chain begins", "err", err)
		return
	}
	l.n, l.last, l.record = before.n, before.last, before.record
}

// Close closes the audit file and the file of refusals.
func (l *File) Close() error {
	var err error
	if l.refused != nil {
		err = l.refused.Close()
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	return errors.Join(l.f.Close(), err)
}

// Intend writes an intent and returns once it is on disk.
func (l *File) Intend(e Entry) error {
	e.Kind = KindIntent
	return l.write(e, true)
}

// Denied writes a refusal, unless the rate limit for refusals is exceeded.
func (l *File) Denied(e Entry) error {
	ok, before := l.denied.take(time.Now())
	if !ok {
		return nil
	}
	e.Kind, e.Suppressed = KindDenied, before
	return l.refused.write(e, false)
}

// Policy records that the node uses the policy described by details from now on.
func (l *File) Policy(details string) error {
	return l.write(Entry{Kind: KindPolicy, Details: details}, false)
}

// Copy appends those records that the file does not have yet. They must be in ascending order.
func (l *File) Copy(records []*tarnv1.AuditRecord) error {
	for _, r := range records {
		if r.GetSeq() <= l.Newest() {
			continue
		}
		text, err := protojson.MarshalOptions{UseProtoNames: true}.Marshal(r)
		if err != nil {
			return fmt.Errorf("encode audit record %d: %w", r.GetSeq(), err)
		}
		if err := l.write(Entry{Kind: KindRecord, Record: text}, false); err != nil {
			return err
		}
		l.mu.Lock()
		l.record = r
		l.mu.Unlock()
	}
	return nil
}

// Newest returns the sequence number of the newest record in the file, or 0 if there is none.
func (l *File) Newest() uint64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.record.GetSeq()
}

// forked reports whether the cluster has a different record under the sequence number of the file's
// newest record. It returns false if the cluster has dropped that record or not applied it yet.
func (l *File) forked(v *raftfsm.View) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	for r := range v.AuditRecords(l.record.GetSeq() - 1) {
		return l.record != nil && r.GetSeq() == l.record.GetSeq() && !bytes.Equal(r.GetHash(), l.record.GetHash())
	}
	return false
}

// fork writes a KindForked entry and forgets the newest record, so that copying starts over.
func (l *File) fork() error {
	if err := l.write(Entry{Kind: KindForked}, false); err != nil {
		return err
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.record = nil
	return nil
}

func (l *File) write(e Entry, sync bool) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.size >= l.limit {
		if err := l.rotate(); err != nil {
			return fmt.Errorf("set full audit file aside: %w", err)
		}
	}
	e.N, e.At, e.Node = l.n+1, time.Now().UTC(), l.node
	e.truncateFields()
	text, err := json.Marshal(e)
	if err != nil {
		return fmt.Errorf("encode audit entry: %w", err)
	}
	hash := link(l.last, text)
	line := append(append(hex.AppendEncode(nil, hash[:]), ' '), append(text, '\n')...)
	if _, err = l.f.Write(line); err == nil && sync {
		err = l.f.Sync()
	}
	if err != nil {
		// Remove a partly written line, which would corrupt the next one.
		return errors.Join(fmt.Errorf("write audit file: %w", err), l.f.Truncate(l.size))
	}
	l.size, l.n, l.last = l.size+int64(len(line)), e.N, hash
	return nil
}

// truncateFields shortens the fields whose length a stranger controls, such as a requested path or the
// values offered in a TLS handshake. A line longer than maxLine would count as tampering.
func (e *Entry) truncateFields() {
	for _, text := range []*string{&e.Actor, &e.Remote, &e.Project, &e.Action, &e.RequestID, &e.Reason, &e.Details} {
		*text = cut(*text)
	}
}

func (l *File) rotate() error {
	path := filepath.Join(l.dir, FileName)
	if err := l.f.Sync(); err != nil {
		return err
	}
	// The file is missing if an earlier attempt failed just after this rename.
	if err := os.Rename(path, filepath.Join(l.dir, asideName(l.n))); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	next, err := os.OpenFile(path, os.O_RDWR|os.O_CREATE|os.O_EXCL|os.O_APPEND, 0o600)
	if err != nil {
		return err
	}
	old := l.f
	l.f, l.size = next, 0
	l.removeOldFiles()
	return old.Close()
}

// removeOldFiles removes the oldest rotated files until keepFull are left.
func (l *File) removeOldFiles() {
	files, err := Files(l.dir)
	for ; err == nil && len(files) > keepFull+1; files = files[1:] {
		l.log.Warn("the oldest audit file is removed: archive them to keep them for longer", "file", files[0])
		err = os.Remove(files[0])
	}
	if err != nil {
		l.log.Error("old audit files could not be removed", "err", err)
	}
}

// asideName returns the name for a rotated file whose last line has the number last. The names sort in
// chronological order.
func asideName(last uint64) string { return fmt.Sprintf("audit-%020d.log", last) }

func link(before [sha256.Size]byte, text []byte) [sha256.Size]byte {
	h := sha256.New()
	h.Write(before[:])
	h.Write(text)
	return [sha256.Size]byte(h.Sum(nil))
}

// suppressor rate-limits the entries for refusals, so that a persistent client cannot fill the disk.
// It allows a burst, then deniedPerSec per second, and deniedPerDay per day.
type suppressor struct {
	mu          sync.Mutex
	short, long *rate.Limiter
	withheld    int
}

const (
	deniedBurst  = 100
	deniedPerSec = 10
	deniedPerDay = 20_000
)

func newSuppressor() suppressor {
	return suppressor{
		short: rate.NewLimiter(deniedPerSec, deniedBurst),
		long:  rate.NewLimiter(rate.Every(24*time.Hour/deniedPerDay), deniedPerDay),
	}
}

func (s *suppressor) take(now time.Time) (ok bool, before int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.short.TokensAt(now) < 1 || s.long.TokensAt(now) < 1 {
		s.withheld++
		return false, 0
	}
	s.short.AllowN(now, 1)
	s.long.AllowN(now, 1)
	before, s.withheld = s.withheld, 0
	return true, before
}

var _ io.Closer = (*File)(nil)
