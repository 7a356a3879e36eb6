package gluster

import (
	"context"
	"errors"
	"io"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/google/uuid"
	"golang.org/x/sys/unix"

	"tarn/agent/netns"
)

// After an interrupted change of a directory, two bricks can differ in a name although neither is recorded as behind. If one
// lacks the file, the healer never completes the third brick (afr_selfheal_newentry_mark). If they have different files, the
// name gives EIO. Only a lookup of the name heals it (afr_selfheal_name), so a replica makes such lookups itself.

const (
	// lookUpAfter is the age of a backlog at which lookups begin, and the shortest time between two turns.
	lookUpAfter = 10 * time.Second
	// lookUpTurn is the time that one turn spends on the backlog.
	lookUpTurn = 3 * time.Second
	// maxSuspects limits the names that wait for a turn. One that is dropped returns at its next use.
	maxSuspects = 1000
)

// healedName returns the name that a call locks in order to heal it. The layout is that of gfx_entrylk_req.
func healedName(c call) (e entry, heals bool) {
	if c.procedure != procEntryLock || !c.isHeal() {
		return entry{}, false
	}
	parent, err := uuid.FromBytes(c.arguments.take(16))
	c.arguments.take(16) // the command, the type and a length
	return entry{parent.String(), string(c.arguments.opaque())}, err == nil
}

// suspect notes a name for the next turn, since a head cannot choose between different files.
func (r *replica) suspect(e entry) {
	r.locked(func() {
		if !slices.Contains(r.suspects, e) && len(r.suspects) < maxSuspects {
			r.suspects = append(r.suspects, e)
		}
	})
}

func (r *replica) needsLookups() bool {
	return len(r.suspects) > 0 || slices.ContainsFunc(r.backlogs, func(b backlog) bool { return time.Since(b.since) >= lookUpAfter })
}

// healNames looks up suspect names and the files of a lasting backlog, in turns. It rests five times as long as it has worked.
func (r *replica) healNames(ctx context.Context) error {
	index, err := os.Open(r.pendingIndex())
	if err != nil {
		return err
	}
	defer index.Close()
	r.setFailure(partLookup, nil)
	for rest := lookUpAfter; pause(ctx, rest); {
		if rest = time.Second; !r.holds(r.needsLookups) {
			continue
		}
		began := time.Now()
		if err := r.lookUp(ctx, index); err != nil && ctx.Err() == nil { // no fault of this replica: any host may refuse healers
			r.log.Warn("the names to heal were not looked up; this is tried again", "err", err)
		}
		rest = max(lookUpAfter, 5*time.Since(began))
	}
	return nil
}

// lookUp is one turn. Its mount reaches the bricks as a healer does, and gives a name the file that most of them have.
func (r *replica) lookUp(ctx context.Context, index *os.File) error {
	c := &client{task: r.newTask(ctx, partLookup, netns.Host, nil), heals: true, votes: true}
	defer r.release(partLookup, c)
	if err := r.open(partLookup, c); err != nil {
		return err
	}
	volfile := r.mirrorVolfile(c.socket, 2, append(selfHeal(false), "favorite-child-policy majority")...).finish(r.share)
	return r.withMount(c.ctx, partLookup, volfile, func(root string) error {
		if !r.awaitFor(ctx, lookUpTurn, func() bool { return r.hasAll(c) }) {
			return errors.New("a host does not admit healers")
		}
		var suspects []entry
		r.locked(func() { suspects, r.suspects = r.suspects, nil })
		for _, e := range suspects {
			r.lookUpEntry(root, e)
		}
		return r.lookUpBacklog(ctx, root, index)
	})
}

// lookUpBacklog looks up the next files of the index. After the last, the next turn begins anew.
func (r *replica) lookUpBacklog(ctx context.Context, root string, index *os.File) error {
	for began := time.Now(); time.Since(began) < lookUpTurn && ctx.Err() == nil; {
		ids, err := index.Readdirnames(1)
		if err == io.EOF {
			_, err = index.Seek(0, io.SeekStart)
		}
		if len(ids) == 0 {
			return err
		}
		for _, e := range r.entriesOf(ids[0]) {
			r.lookUpEntry(root, e)
		}
	}
	return nil
}

// lookUpEntry logs only a name that the bricks still dispute. Clients may have deleted any other.
func (r *replica) lookUpEntry(root string, e entry) {
	dir, err := r.pathOf(e.parent)
	path := strings.TrimPrefix(dir, r.brick()) + "/" + e.name
	if err == nil && resolve(root, path) == unix.EIO {
		r.log.Warn("the bricks have different files under one name; this is tried again", "path", path)
	}
}

// resolve looks up a path below root. It does not stat the file, because the mount would then choose among differing
// contents, too (afr_txn_refresh_done).
func resolve(root, path string) error {
	fd, err := openBelow(root, path)
	if err != nil {
		return err
	}
	return unix.Close(fd)
}
