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
// copy of acknowledged writes. Its host saves such a file before the mount of lookUp may remove it.

// removedName returns the name that a call unlinks or renames. The layouts are those of gfx_unlink_req and gfx_rename_req.
func removedName(c call) (e entry, removes bool) {
	if c.procedure != procUnlink && c.procedure != procRename {
		return entry{}, false
	}
	parent, err := uuid.FromBytes(c.arguments.take(16))
	if c.procedure == procRename {
		c.arguments.take(16) // the new directory
	}
	return entry{parent.String(), string(c.arguments.opaque())}, err == nil
}

// guardRemoval makes a call that removes a name fail, unless the brick's host agrees.
func (r *replica) guardRemoval(ctx context.Context, slot int, sent call) {
	e, removes := removedName(sent)
	if !removes {
		return
	}
	if conn, err := r.ask(ctx, slot, mayRemove, slot, e.parent, e.name); err == nil {
		_ = conn.Close() // it has answered
	} else {
		copy(sent.arguments, uuid.Max[:]) // no directory has this id
	}
}

// saveOutvoted copies a file out of the brick if another brick lacks a change of it. It refuses such a directory.
func (r *replica) saveOutvoted(ctx context.Context, e entry) error {
	if !isID(e.parent) || strings.Contains(e.name, "/") {
		return fs.ErrInvalid
	}
	dir, err := r.pathOf(e.parent)
	path := dir + "/" + e.name
	if err != nil || !r.isAhead(path) {
		return err
	}
	info, err := os.Lstat(path)
	if err == nil && info.IsDir() {
		return &fs.PathError{Op: "save", Path: path, Err: unix.EISDIR}
	} else if err != nil || !info.Mode().IsRegular() {
		return err
	}
	var id uuid.UUID
	if _, err := unix.Lgetxattr(path, "trusted.gfid", id[:]); err != nil {
		return err
	}
	saved := filepath.Join(r.mountpoint, "outvoted", id.String()+info.ModTime().UTC().Format("-20060102T150405.000000000Z"))
	r.saving.Lock()
	defer r.saving.Unlock()
	if err := copyOnce(ctx, path, saved); err != nil {
		return err
	}
	r.log.Warn("an interrupted rename replaces a file with changes that another replica lacks; a copy is saved", "path", path, "copy", saved)
	return errors.Join(durable.SyncDir(filepath.Dir(saved)), durable.SyncDir(r.mountpoint))
}

// isAhead reports whether another brick may lack a change of a file.
func (r *replica) isAhead(path string) bool {
	for slot := range slots {
		if counters, err := r.pending(path, slot); err != nil || counters != [3]uint32{} {
			return true
		}
	}
	return false
}

// copyOnce copies a file unless the copy exists: a large one takes longer than the turn that has asked for it.
func copyOnce(ctx context.Context, from, to string) error {
	if _, err := os.Lstat(to); err == nil {
		return nil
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
