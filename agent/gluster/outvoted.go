package gluster

import (
	"context"
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"github.com/google/uuid"
	"golang.org/x/sys/unix"

	"tarn/internal/durable"
)

// The vote of a healed or new brick is only a copy of another's. So a file that loses its name to the majority can have the only
// copy of acknowledged writes. Its host saves such a file before the mount of lookUp or a heal may remove it.

// removedName returns the name that a call removes. The layouts are those of gfx_unlink_req, gfx_rmdir_req and gfx_rename_req.
func removedName(c call) (e entry, removes bool) {
	parent, err := uuid.FromBytes(c.arguments.take(16))
	switch c.procedure {
	case procUnlink:
	case procRmdir:
		c.arguments.word() // flags
	case procRename:
		c.arguments.take(16) // the new directory
	default:
		return entry{}, false
	}
	return entry{parent.String(), string(c.arguments.opaque())}, err == nil
}

// guardRemoval makes a call that removes a name fail, unless the brick's host agrees.
func (r *replica) guardRemoval(ctx context.Context, slot int, q question, sent call) {
	e, removes := removedName(sent)
	if !removes || q == mayHeal && sent.procedure == procRename { // a heal puts a file aside, and removes it later
		return
	}
	ctx, cancel := context.WithTimeout(ctx, pingTimeout) // the client's other calls wait meanwhile
	defer cancel()
	if conn, err := r.ask(ctx, slot, q, slot, e.parent, e.name); err == nil {
		_ = conn.Close() // it has answered
	} else {
		copy(sent.arguments, uuid.Max[:]) // no directory has this id
	}
}

// saveOutvoted copies a file out of the brick if another brick lacks a change of it. A lookup may not remove such a
// directory. A heal may, or it would never end. Only an empty directory can lose its name, so one with outvoted files is
// ahead itself. A file that cannot be examined is not removed.
func (r *replica) saveOutvoted(ctx context.Context, q question, e entry) error {
	if !isID(e.parent) || strings.Contains(e.name, "/") {
		return fs.ErrInvalid
	}
	dir, err := r.pathOf(e.parent)
	path := dir + "/" + e.name
	var info fs.FileInfo
	if err == nil {
		err = r.reach(path, func(short string) (err error) { info, err = os.Lstat(short); return err })
	}
	switch {
	case q == mayHeal && errors.Is(err, fs.ErrNotExist): // a refusal would last
		return nil
	case err != nil || !r.isAhead(q, path):
		return err
	case info.IsDir() && q == mayRemove:
		return &fs.PathError{Op: "save", Path: path, Err: unix.EISDIR}
	}
	return r.saveTree(ctx, q, path, info.Mode())
}

// saveTree saves the regular files at and below path that are ahead.
func (r *replica) saveTree(ctx context.Context, q question, path string, mode fs.FileMode) (err error) {
	var entries []fs.DirEntry
	switch {
	case mode.IsDir():
		err = r.reach(path, func(short string) (err error) { entries, err = os.ReadDir(short); return err })
	case mode.IsRegular() && r.isAhead(q, path):
		err = r.reach(path, func(short string) error { return r.saveCopy(ctx, path, short) })
	}
	for _, e := range entries {
		if err := r.saveTree(ctx, q, path+"/"+e.Name(), e.Type()); err != nil {
			return err
		}
	}
	return err
}

// saveCopy names the copy after the file's id and time.
func (r *replica) saveCopy(ctx context.Context, path, short string) error {
	info, err := os.Lstat(short)
	if err != nil {
		return err
	}
	var id uuid.UUID
	if _, err := unix.Lgetxattr(short, "trusted.gfid", id[:]); err != nil {
		return err
	}
	saved := filepath.Join(r.mountpoint, "outvoted", id.String()+info.ModTime().UTC().Format("-20060102T150405.000000000Z"))
	r.saving.Lock()
	defer r.saving.Unlock()
	if err := copyOnce(ctx, short, saved, info.Size()); err != nil {
		return err
	}
	r.log.Warn("a heal removes a file with changes that another replica lacks; a copy is saved", "path", path, "copy", saved)
	return errors.Join(durable.SyncDir(filepath.Dir(saved)), durable.SyncDir(r.mountpoint))
}

// countOutvoted returns the number of saved files, or nil if it cannot be read.
func (r *replica) countOutvoted() *int32 {
	saved, err := os.ReadDir(filepath.Join(r.mountpoint, "outvoted"))
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return new(int32(len(saved)))
}

// isAhead reports whether another brick may lack a change of a file. For an ordinary heal it ignores empty slots.
func (r *replica) isAhead(q question, path string) bool {
	for slot := range slots {
		if q == mayHeal && r.holds(func() bool { return r.state(slot) == empty }) {
			continue
		}
		if counters, err := r.pending(path, slot); err != nil || counters != [3]uint32{} {
			return true
		}
	}
	return false
}

// copyOnce copies a file unless the copy exists: a large one takes longer than its caller waits.
func copyOnce(ctx context.Context, from, to string, size int64) error {
	if _, err := os.Lstat(to); err == nil {
		return nil
	}
	var space unix.Statfs_t // an attempt would fill the brick, which then misses writes
	if unix.Statfs(from, &space) == nil && uint64(size) > space.Bavail*uint64(space.Bsize) {
		return &fs.PathError{Op: "save", Path: from, Err: unix.ENOSPC}
	}
	in, err := os.OpenFile(from, os.O_RDONLY|unix.O_NOFOLLOW|unix.O_NONBLOCK, 0)
	if err != nil {
		return err
	}
	defer closeWith(ctx, in)()
	_ = os.Mkdir(filepath.Dir(to), 0o700) // Create fails, too
	out, err := os.Create(to + ".part")
	if err != nil {
		return err
	}
	defer os.Remove(out.Name())
	_, err = io.Copy(out, in)
	if err = errors.Join(err, out.Sync(), out.Close()); err != nil {
		return err
	}
	return os.Rename(out.Name(), to)
}
