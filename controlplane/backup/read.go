package backup

import (
	"bytes"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"

	tarnv1 "tarn/proto/tarn/v1"
	"tarn/raftfsm"
)

var (
	// ErrDamaged means that a file is not a backup, or has changed since it was written.
	ErrDamaged = errors.New("control-plane backup is damaged")
	// ErrNewer means that a newer version of tarn wrote the file.
	ErrNewer = errors.New("control-plane backup is of a newer version of tarn")
)

// maxHead bounds the two lines before the state, in bytes.
const maxHead = 1 << 20

// Summary describes a backup that Check has accepted.
type Summary struct {
	Info
	Format int `json:"format"`
	// Size of the file and of the state in it, in bytes.
	Size      int64 `json:"size"`
	StateSize int64 `json:"state_size"`
	// Records in the state, by kind.
	Records map[string]int `json:"records"`

	stateAt int64
}

// Check reads and verifies a whole backup, and returns its summary. The error wraps ErrNewer if a
// newer version is needed to read the file, and ErrDamaged if its content is invalid.
func Check(f io.ReadSeeker) (Summary, error) {
	size, err := f.Seek(0, io.SeekEnd)
	if err != nil {
		return Summary{}, fmt.Errorf("read control-plane backup: %w", err)
	}
	s, err := readHead(f, size)
	if err != nil {
		return Summary{}, err
	}
	if err := checkSum(f, size); err != nil {
		return Summary{}, err
	}
	state, err := State(f, s)
	if err != nil {
		return Summary{}, err
	}
	inner, err := raftfsm.InspectSnapshot(state)
	switch {
	case errors.Is(err, raftfsm.ErrNewer):
		return Summary{}, fmt.Errorf("%w: %w", ErrNewer, err)
	case err != nil:
		return Summary{}, fmt.Errorf("%w: %w", ErrDamaged, err)
	case inner.Index != s.Index || inner.ClusterID != s.Cluster || inner.Hash != s.Hash:
		return Summary{}, fmt.Errorf("%w: its head is of index %d of cluster %q, its state of index %d of %q",
			ErrDamaged, s.Index, s.Cluster, inner.Index, inner.ClusterID)
	}
	s.Records = inner.Records
	return s, nil
}

// State returns a reader for the state in a file that Check has accepted, in raftfsm's snapshot
// format. The reader uses f, so f must stay open and must not be moved.
func State(f io.ReadSeeker, s Summary) (io.Reader, error) {
	if _, err := f.Seek(s.stateAt, io.SeekStart); err != nil {
		return nil, fmt.Errorf("read control-plane backup: %w", err)
	}
	return io.LimitReader(f, s.StateSize), nil
}

// readHead parses the first two lines. It checks the format number first, so that a newer file is
// reported as newer and not as damaged.
func readHead(f io.ReadSeeker, size int64) (Summary, error) {
	s := Summary{Size: size}
	if _, err := f.Seek(0, io.SeekStart); err != nil {
		return s, fmt.Errorf("read control-plane backup: %w", err)
	}
	head, err := io.ReadAll(io.LimitReader(f, maxHead))
	if err != nil {
		return s, fmt.Errorf("read control-plane backup: %w", err)
	}
	first, rest, found := bytes.Cut(head, []byte("\n"))
	number, ours := strings.CutPrefix(string(first), magic)
	if !found || !ours {
		return s, fmt.Errorf("%w: it does not begin like one: `tarn operator snapshot save` makes them", ErrDamaged)
	}
	if s.Format, err = strconv.Atoi(number); err != nil || s.Format < 1 {
		return s, fmt.Errorf("%w: format %q", ErrDamaged, number)
	}
	if s.Format > Format {
		return s, fmt.Errorf("%w: its format is %d, this program reads up to %d: use the version that wrote it or a newer one", ErrNewer, s.Format, Format)
	}
	second, _, found := bytes.Cut(rest, []byte("\n"))
	if !found {
		return s, fmt.Errorf("%w: it is cut off in its head", ErrDamaged)
	}
	if err := json.Unmarshal(second, &s.Info); err != nil {
		return s, fmt.Errorf("%w: read its head: %w", ErrDamaged, err)
	}
	s.stateAt = int64(len(first) + len(second) + 2)
	if s.StateSize = size - s.stateAt - sha256.Size; s.StateSize < 0 {
		return s, fmt.Errorf("%w: it is cut off", ErrDamaged)
	}
	return s, nil
}

func checkSum(f io.ReadSeeker, size int64) error {
	if _, err := f.Seek(0, io.SeekStart); err != nil {
		return fmt.Errorf("read control-plane backup: %w", err)
	}
	sum := sha256.New()
	if _, err := io.CopyN(sum, f, size-sha256.Size); err != nil {
		return fmt.Errorf("read control-plane backup: %w", err)
	}
	var trailer [sha256.Size]byte
	if _, err := io.ReadFull(f, trailer[:]); err != nil {
		return fmt.Errorf("read control-plane backup: %w", err)
	}
	if !bytes.Equal(trailer[:], sum.Sum(nil)) {
		return fmt.Errorf("%w: its checksum is wrong; take another copy", ErrDamaged)
	}
	return nil
}

// LastChanges returns the last n changes of users, access rules and retention policies in a backup that has passed Check.
func LastChanges(f io.ReadSeeker, s Summary, n int) ([]*tarnv1.AuditRecord, error) {
	state, err := State(f, s)
	if err != nil {
		return nil, err
	}
	all, err := raftfsm.AuditOf(state)
	all = slices.DeleteFunc(all, func(r *tarnv1.AuditRecord) bool {
		return r.GetResult() != "done" || !slices.Contains([]string{
			"put_user", "revoke_user", "allow_access", "update_access", "deny_access", "set_share_specs", "set_replica_keep", "put_share_type",
		}, r.GetAction())
	})
	return all[max(0, len(all)-n):], err
}
