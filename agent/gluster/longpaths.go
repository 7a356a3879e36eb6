package gluster

import (
	"context"
	"fmt"
	"io/fs"
	"math"
	"os"
	"path/filepath"
	"strings"

	"github.com/google/uuid"
	"golang.org/x/sys/unix"
)

// A brick creates no path beyond PATH_MAX, but the rename of a directory can make one. The brick then says that the file does
// not exist (MAKE_REAL_PATH). A heal would skip it, and a new brick would seem complete without it.

// guardListing keeps a heal from listing a directory with such a file, so that the directory stays in the backlog. The layout is
// that of gfx_readdir_req.
func (r *replica) guardListing(ctx context.Context, slot int, sent call) {
	id, err := uuid.FromBytes(sent.arguments.take(16))
	if err != nil || sent.procedure != procReaddir {
		return
	}
	dir, _ := r.pathOf(id.String()) // the indices have none
	if len(dir) > unix.PathMax/2 && !r.permits(ctx, slot, mayList, id.String()) {
		copy(sent.arguments, words(0, math.MaxInt32)) // no open directory has this number
	}
}

// checkLengths fails if the brick cannot look up an entry of a directory.
func (r *replica) checkLengths(id string) error {
	if !isID(id) {
		return fs.ErrInvalid
	}
	dir, err := r.pathOf(id)
	if err != nil {
		return err
	}
	entries, err := r.readDir(dir)
	for _, e := range entries {
		if path := dir + "/" + e.Name(); len(path)+1 >= unix.PathMax {
			return &fs.PathError{Op: "look up", Path: path, Err: unix.ENAMETOOLONG}
		}
	}
	return err
}

func (r *replica) readDir(path string) (entries []fs.DirEntry, err error) {
	err = r.reach(path, func(short string) (err error) { entries, err = os.ReadDir(short); return err })
	return entries, err
}

// reach calls use with a path of the same file of the brick that is short enough for a system call.
func (r *replica) reach(path string, use func(short string) error) error {
	if len(path) < unix.PathMax {
		return use(path)
	}
	dir, err := openBelow(r.brick(), filepath.Dir(strings.TrimPrefix(path, r.brick())))
	if err != nil {
		return err
	}
	defer unix.Close(dir)
	return use(fmt.Sprintf("/proc/self/fd/%d/%s", dir, filepath.Base(path)))
}
