package gluster

import (
	"context"
	"io"
	"os"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"tarn/agent/netns"
)

// An interrupted creation or deletion can leave a name on only one of the two bricks that are up to date. The healer then never
// completes the third, since it expects the file on both (afr_selfheal_newentry_mark). A lookup of the name copies it to all
// bricks (afr_selfheal_name). No client may ever ask for it, so a replica looks up the files of a lasting backlog itself.

const (
	// lookUpAfter is the age of a backlog at which lookups begin, and the shortest time between two turns.
	lookUpAfter = 10 * time.Second
	// filesPerTurn is the number of files that one mount looks up.
	filesPerTurn = 100
)

// lookUpBacklog goes through the brick's index in turns, while a backlog lasts. It rests ten times as long as it has worked.
func (r *replica) lookUpBacklog(ctx context.Context) error {
	index, err := os.Open(r.pendingIndex())
	if err != nil {
		return err
	}
	defer index.Close()
	lasts := func(b backlog) bool { return time.Since(b.since) >= lookUpAfter }
	for began := time.Now(); pause(ctx, max(lookUpAfter, 10*time.Since(began))); {
		if began = time.Now(); !r.holds(func() bool { return slices.ContainsFunc(r.backlogs, lasts) }) {
			continue
		}
		paths, err := r.nextPaths(index)
		if err == nil && len(paths) > 0 {
			err = r.lookUp(ctx, paths)
		}
		if err != nil && ctx.Err() == nil { // no fault of this replica: any host may refuse healers for a while
			r.log.Warn("the files to heal were not looked up; this is tried again", "err", err)
		}
	}
	return nil
}

// nextPaths returns the paths of the next files of the index. After the last it begins again.
func (r *replica) nextPaths(index *os.File) (paths []string, err error) {
	ids, err := index.Readdirnames(filesPerTurn)
	if err == io.EOF || err == nil && len(ids) < filesPerTurn {
		_, err = index.Seek(0, io.SeekStart)
	}
	for _, id := range ids {
		if path := r.pathInShare(id); path != "" {
			paths = append(paths, path)
		}
	}
	return paths, err
}

// pathInShare returns a path by which clients find the file with an id. It is empty for the root and for a deleted file.
func (r *replica) pathInShare(id string) string {
	if !isID(id) {
		return ""
	}
	path, err := r.pathOf(id)
	if parent, name := parentAndName(path); err == nil && isID(parent) {
		path, err = r.pathOf(parent)
		path += "/" + name
	}
	if err != nil {
		return ""
	}
	return strings.TrimPrefix(path, r.brick())
}

// parentAndName returns the directory's id and the name of one of a file's links. A brick records them for all files but
// directories (posix_set_gfid2path_xattr).
func parentAndName(path string) (parent, name string) {
	buffer := make([]byte, 64<<10)        // XATTR_LIST_MAX
	n, _ := unix.Llistxattr(path, buffer) // a deleted file has no links
	for key := range strings.SplitSeq(string(buffer[:max(n, 0)]), "\x00") {
		if !strings.HasPrefix(key, "trusted.gfid2path.") {
			continue
		}
		if n, err := unix.Lgetxattr(path, key, buffer); err == nil {
			parent, name, _ = strings.Cut(string(buffer[:n]), "/")
			break
		}
	}
	return parent, name
}

// lookUp looks paths up through a mount that reaches the bricks as a healer does.
func (r *replica) lookUp(ctx context.Context, paths []string) error {
	c := &client{task: r.newTask(ctx, partLookup, netns.Host, nil), heals: true}
	defer r.release(partLookup, c)
	if err := r.open(partLookup, c); err != nil {
		return err
	}
	volfile := r.mirrorVolfile(c.socket, 2, selfHeal(false)...).finish(r.share)
	return r.withMount(c.ctx, partLookup, volfile, func(root string) error {
		for _, path := range paths {
			_, _ = os.Lstat(root + path) // a file that is not healed stays in the index
		}
		return nil
	})
}
