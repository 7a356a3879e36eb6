package gluster

import (
	"context"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"
	"google.golang.org/protobuf/proto"

	tarnv1 "tarn/proto/tarn/v1"
)

// backlog counts the files that another replica lacks.
type backlog struct {
	replica string
	files   int64
	since   time.Time
}

const (
	// batch is the number of names that a scan reads before it considers stopping.
	batch = 1000
	// maxPasses limits the passes of a scan over an index that keeps changing.
	maxPasses = 4
)

// pendingIndex has a name for each file of which another brick lacks a change.
func (r *replica) pendingIndex() string { return r.indices() + "/xattrop" }

// audit marks new slots and counts backlogs, each time after the mirror has come into force. It rests ten
// times as long as it has worked, unless the mirror changes.
func (r *replica) audit(ctx context.Context) error {
	var m *tarnv1.Mirror
	for r.await(ctx, func() bool { m = r.want.GetMirror(); return r.inForce() }) {
		audited := m
		same, cancel := r.while(ctx, func() bool { return proto.Equal(audited, r.want.GetMirror()) })
		rest, err := r.auditOnce(same, audited)
		if err != nil && same.Err() == nil {
			cancel()
			return err
		}
		r.setFailure(partAudit, nil)
		pause(same, rest)
		cancel()
	}
	return nil
}

// inForce reports whether all connections, heads and addresses agree with the assignment.
func (r *replica) inForce() bool {
	for _, c := range r.clients {
		if !c.heals && (!r.shouldServe() || c.applied != r.quorum() || c.eager && !r.hasAll(c)) {
			return false
		}
		for i, l := range c.links {
			if l != nil && !r.allows(c, i, l.replica) {
				return false
			}
		}
	}
	return r.service == nil || proto.Equal(r.service, r.want.GetExports().GetService())
}

func (r *replica) auditOnce(ctx context.Context, m *tarnv1.Mirror) (rest time.Duration, err error) {
	if err := r.mark(ctx, m); err != nil {
		return 0, err
	}
	began := time.Now()
	files, err := r.scan(ctx, m)
	if err != nil {
		return 0, fmt.Errorf("count the files to heal: %w", err)
	}
	if slot := r.endOutdated(ctx); slot >= 0 { // so that it is not called active before it counts for a quorum
		files[slot] = max(files[slot], 1)
	}
	rest = max(10*time.Since(began), time.Second)
	var space unix.Statfs_t
	if err := unix.Statfs(r.brick(), &space); err != nil {
		return 0, fmt.Errorf("read the free space of %s: %w", r.brick(), err)
	}
	backlogs, outvoted := r.date(m, files), r.countOutvoted()
	r.locked(func() {
		r.outvoted = outvoted
		// GlusterFS refuses writes into the last hundredth.
		r.audited, r.backlogs, r.full = m, backlogs, space.Blocks > 0 && space.Bavail <= space.Blocks/100
	})
	return rest, nil
}

// date returns the backlogs with their beginnings. An empty file keeps each of those across a restart.
func (r *replica) date(m *tarnv1.Mirror, files [slots]int64) (all []backlog) {
	const prefix = "behind-"
	for i, s := range m.GetSlots() {
		if files[i] == 0 {
			continue
		}
		b := backlog{s.GetReplicaId(), files[i], time.Now()}
		file := filepath.Join(r.logs, prefix+b.replica)
		if info, err := os.Stat(file); err == nil {
			b.since = info.ModTime()
		} else if at := slices.IndexFunc(r.backlogs, b.same); at >= 0 {
			b.since = r.backlogs[at].since
		} else {
			_ = os.WriteFile(file, nil, 0o600) // without it, only a restart loses the age
		}
		all = append(all, b)
	}
	if r.audited == nil || !slices.EqualFunc(all, r.backlogs, backlog.same) {
		stored, _ := filepath.Glob(filepath.Join(r.logs, prefix+"*")) // the pattern is valid
		for _, file := range stored {
			if !slices.ContainsFunc(all, backlog{replica: strings.TrimPrefix(filepath.Base(file), prefix)}.same) {
				_ = os.Remove(file) // at worst, the next backlog seems too old
			}
		}
	}
	return all
}

func (b backlog) same(other backlog) bool { return b.replica == other.replica }

// scan returns for each slot a lower bound of the files that it lacks.
//
// Healing a directory marks its entries and then clears the directory, so one pass can miss both. A slot
// counts as healed when two passes have seen the same names. Writes that a third brick misses can prevent
// that for ever; then maxPasses passes without a mark suffice, except for a brick that is still filling.
func (r *replica) scan(ctx context.Context, m *tarnv1.Mirror) (files [slots]int64, err error) {
	var open []int // the other slots in which no backlog was found yet
	for i, s := range m.GetSlots() {
		if s.GetState() != empty && s.GetReplicaId() != r.id {
			open = append(open, i)
		}
	}
	var before uint64
	for pass := 0; len(open) > 0 && pass < maxPasses; pass++ {
		names, err := r.scanOnce(ctx, open, &files)
		if err != nil || pass > 0 && names == before {
			return files, err
		}
		before, open = names, slices.DeleteFunc(open, func(i int) bool { return files[i] > 0 })
	}
	for _, i := range open {
		if m.GetSlots()[i].GetState() == filling {
			files[i] = 1
		}
	}
	return files, nil
}

// scanOnce adds the files that the open slots lack to files, and returns a checksum of the names it saw.
func (r *replica) scanOnce(ctx context.Context, open []int, files *[slots]int64) (sum uint64, err error) {
	index, err := os.Open(r.pendingIndex())
	if errors.Is(err, fs.ErrNotExist) { // the brick has never run
		_, err = os.Stat(r.indices())
		return 0, err
	} else if err != nil {
		return 0, err
	}
	defer index.Close()
	for slices.ContainsFunc(open, func(i int) bool { return files[i] == 0 }) {
		names, err := index.Readdirnames(batch)
		if err == io.EOF {
			break
		} else if err = errors.Join(err, ctx.Err()); err != nil {
			return 0, err
		}
		for _, name := range names {
			sum += uint64(crc32.ChecksumIEEE([]byte(name)))
			if isID(name) {
				r.count(name, open, files)
			}
		}
	}
	return sum, nil
}

// count adds one file to the slots that lack a change of it. A file that cannot be read counts for all.
func (r *replica) count(id string, open []int, files *[slots]int64) {
	path, err := r.pathOf(id)
	for _, i := range open {
		var counters [3]uint32
		failed := err
		if err == nil {
			counters, failed = r.pending(path, i)
		}
		if counters != [3]uint32{} || failed != nil && !errors.Is(failed, fs.ErrNotExist) { // the index keeps deleted files
			files[i]++
		}
	}
}

// pending returns how many changes of a file's data, metadata and entries a slot has missed.
func (r *replica) pending(path string, slot int) ([3]uint32, error) {
	value := make(decoder, 12)
	err := r.reach(path, func(short string) error {
		_, err := unix.Lgetxattr(short, pendingPrefix+slotName(r.share, slot), value)
		return err
	})
	if err != nil && err != unix.ENODATA {
		return [3]uint32{}, err
	}
	return [3]uint32{value.word(), value.word(), value.word()}, nil
}
