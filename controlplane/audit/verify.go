package audit

import (
	"bufio"
	"bytes"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"

	"google.golang.org/protobuf/encoding/protojson"

	tarnv1 "tarn/proto/tarn/v1"
	"tarn/raftfsm"
)

// ErrChain is wrapped when a file was changed after it was written.
var ErrChain = errors.New("audit file was changed")

// maxLine bounds a line, in bytes.
const maxLine = 64 << 10

// chain is the state of a verification after the lines read so far.
type chain struct {
	n      uint64
	last   [sha256.Size]byte
	size   int64 // bytes in the complete lines of the current file
	record *tarnv1.AuditRecord
	counts Counts
	// begun is set once the hash of the previous line is known.
	begun bool
}

// Counts summarizes the contents of verified audit files.
type Counts struct {
	Entries int `json:"lines"`
	Records int `json:"records"`
	Intents int `json:"intents"`
	Denied  int `json:"refusals"`
	// First is the number of the first line. If it is above 1, earlier files are missing.
	First uint64 `json:"first_line"`
	// Gaps counts the records that the file lacks because the node was down for so long that the
	// cluster had dropped them.
	Gaps int `json:"missing_records"`
	// Chains counts how often the line numbers begin at 1. It is above 1 if a file was moved aside or
	// removed.
	Chains int `json:"chains"`
	// Forks counts how often the node found that the cluster had been restored from a backup.
	Forks int `json:"restores"`
}

// Counts returns the summary of the lines read.
func (c chain) Counts() Counts { return c.counts }

// Head returns the newest record that was read; nil without one.
func (c chain) Head() *tarnv1.AuditRecord { return c.record }

// Files lists the audit files of a directory, oldest first.
func Files(dir string) ([]string, error) {
	files, err := filepath.Glob(filepath.Join(dir, "audit-*.log"))
	if err != nil {
		return nil, fmt.Errorf("list audit files: %w", err)
	}
	slices.Sort(files)
	current := filepath.Join(dir, FileName)
	if _, err := os.Lstat(current); err == nil {
		files = append(files, current)
	}
	return files, nil
}

// VerifyFile checks the hash chain of one file. The hash of its first line is trusted, unless the file
// is the node's first.
func VerifyFile(path string) (chain, error) { return verify(chain{}, path) }

// VerifyDir checks all audit files in dir, oldest first, as one chain.
func VerifyDir(dir string) (chain, error) {
	files, err := Files(dir)
	if err == nil && len(files) == 0 {
		err = fmt.Errorf("no audit files in %s: %w", dir, os.ErrNotExist)
	}
	var c chain
	for _, path := range files {
		if err == nil {
			c, err = verify(c, path)
		}
	}
	return c, err
}

func verify(from chain, path string) (chain, error) {
	f, err := os.Open(path)
	if err != nil {
		return from, fmt.Errorf("verify audit file: %w", err)
	}
	defer f.Close()
	end, err := scan(f, from)
	if err != nil {
		return end, fmt.Errorf("%s: %w", path, err)
	}
	if info, err := f.Stat(); err == nil && info.Size() > end.size {
		return end, fmt.Errorf("%s: the last line is cut short: %w", path, ErrChain)
	}
	return end, nil
}

// scan reads whole lines and checks each against the one before.
func scan(r io.Reader, c chain) (chain, error) {
	c.size = 0
	in := bufio.NewReaderSize(r, maxLine)
	for {
		line, err := in.ReadSlice('\n')
		switch {
		case errors.Is(err, io.EOF):
			return c, nil
		case errors.Is(err, bufio.ErrBufferFull):
			return c, fmt.Errorf("line %d is above %d bytes: %w", c.n+1, maxLine, ErrChain)
		case err != nil:
			return c, err
		}
		if err := c.add(line[:len(line)-1]); err != nil {
			return c, err
		}
		c.size += int64(len(line))
	}
}

func (c *chain) add(line []byte) error {
	printed, text, ok := bytes.Cut(line, []byte{' '})
	var said [sha256.Size]byte
	if n, err := hex.Decode(said[:], printed[:min(len(printed), 2*len(said))]); !ok || err != nil || n != len(said) || len(printed) != 2*len(said) {
		return fmt.Errorf("after line %d: no hash: %w", c.n, ErrChain)
	}
	var e Entry
	d := json.NewDecoder(bytes.NewReader(text))
	d.DisallowUnknownFields()
	if err := d.Decode(&e); err != nil {
		return fmt.Errorf("after line %d: %v: %w", c.n, err, ErrChain)
	}
	if e.N == 1 {
		// A new chain begins after a file was moved aside or removed. Count it, so that it is noticed.
		c.n, c.last, c.begun = 0, [sha256.Size]byte{}, true
		c.counts.Chains++
	}
	if c.counts.Entries == 0 {
		c.counts.First = e.N
	}
	// If a later file is read alone, its first line cannot be checked and anchors the chain.
	if c.begun && (e.N != c.n+1 || said != link(c.last, text)) {
		return fmt.Errorf("line %d: the hash does not follow from the lines before: %w", c.n+1, ErrChain)
	}
	c.begun, c.n, c.last = true, e.N, said
	return c.count(e)
}

func (c *chain) count(e Entry) error {
	c.counts.Entries++
	switch e.Kind {
	case KindIntent:
		c.counts.Intents++
	case KindDenied:
		c.counts.Denied++
	case KindForked:
		c.counts.Forks++
		c.record = nil
	case KindRecord:
		return c.follow(e)
	}
	return nil
}

func (c *chain) follow(e Entry) error {
	r := &tarnv1.AuditRecord{}
	if err := protojson.Unmarshal(e.Record, r); err != nil {
		return fmt.Errorf("line %d: %v: %w", e.N, err, ErrChain)
	}
	before := c.record
	if before != nil && r.GetSeq() > before.GetSeq()+1 {
		c.counts.Gaps += int(r.GetSeq() - before.GetSeq() - 1)
		before = nil
	}
	if err := raftfsm.FollowsAudit(before, r); err != nil {
		return fmt.Errorf("line %d: %w", e.N, err)
	}
	c.record = r
	c.counts.Records++
	return nil
}

// VerifyKept checks the long-term records, which the cluster keeps from before its newest ones,
// against their links. Errors wrap raftfsm.ErrAudit.
func VerifyKept(records []*tarnv1.AuditRecord, links []*tarnv1.AuditLink) error {
	if len(records) != len(links) {
		return fmt.Errorf("%d records have %d links: %w", len(records), len(links), raftfsm.ErrAudit)
	}
	chains := raftfsm.KeptChains{}
	for i, r := range records {
		if err := chains.Follow(r, links[i]); err != nil {
			return err
		}
	}
	return nil
}

// VerifyRecords checks that each record's hash follows from the previous record, starting with before.
// If before is nil, only the first record's own hash is checked. Errors wrap raftfsm.ErrAudit.
func VerifyRecords(before *tarnv1.AuditRecord, records []*tarnv1.AuditRecord) error {
	for _, r := range records {
		if err := raftfsm.FollowsAudit(before, r); err != nil {
			return err
		}
		before = r
	}
	return nil
}
