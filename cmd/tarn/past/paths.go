package past

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"syscall"

	"golang.org/x/sys/unix"

	"tarn/internal/asof"
)

// onDisk is descend from the root directory.
func (t *Tree) onDisk(path string) (e entry, missing bool, err error) {
	root, err := openDir(nil, "/")
	if err != nil {
		return e, false, err
	}
	t.atClose(root.Close)
	return t.descend(root, below("/", path))
}

// descend returns the entry at names below top, or the deepest one on the way. It follows no symbolic link.
func (t *Tree) descend(top *os.File, names []string) (e entry, missing bool, err error) {
	e, err = statIn(top, ".")
	for _, name := range names {
		if err != nil || !e.isDir() {
			missing = err == nil
			break
		}
		var next entry
		if next, err = e.child(name); err != nil {
			break
		}
		if e.dir != top {
			_ = e.dir.Close() // it was only looked at
		}
		e = next
	}
	if e.dir != top && e.dir != nil {
		t.atClose(e.dir.Close)
	}
	if errors.Is(err, os.ErrNotExist) {
		return e, true, nil
	}
	return e, missing, err
}

// within reports whether path is dir, or lies below it.
func within(dir, path string) bool { return asof.Within(path, dir) }

// below returns the names that lead from dir to path, which is within it.
func below(dir, path string) []string {
	return strings.FieldsFunc(strings.TrimPrefix(path, dir), func(r rune) bool { return r == filepath.Separator })
}

// ancestors returns path and the directories above it, the deepest first.
func ancestors(path string) []string {
	all := []string{path}
	for path != "/" {
		path = filepath.Dir(path)
		all = append(all, path)
	}
	return all
}

// maxLinks is the kernel's limit for the symbolic links in a path.
const maxLinks = 40

// resolve makes a path absolute, and replaces the symbolic links of root and of the caller in it. With last that
// includes its last name. The links of other users stay, and are never followed.
func (t *Tree) resolve(path string, last bool) (string, error) {
	if !filepath.IsAbs(path) {
		cwd, err := unix.Getwd()
		if err != nil {
			return "", fmt.Errorf("the working directory is gone, so give the whole path: %w", err)
		}
		path = cwd + "/" + path
	}
	done, links := "/", 0
	for names := below("/", path); len(names) > 0; {
		next := filepath.Join(done, names[0])
		target, isLink := t.trustedLink(next)
		if names = names[1:]; !isLink || len(names) == 0 && !last {
			done = next
			continue
		}
		if links++; links > maxLinks {
			return "", &fs.PathError{Op: "resolve", Path: path, Err: unix.ELOOP}
		}
		if names = append(below("", target), names...); filepath.IsAbs(target) {
			done = "/"
		}
	}
	return done, nil
}

// trustedLink returns the target of a symbolic link that belongs to root or to the caller, and lies behind no other.
func (t *Tree) trustedLink(path string) (target string, ok bool) {
	e, missing, err := t.onDisk(path)
	if err != nil || missing || e.kind() != unix.S_IFLNK || within("/proc", path) { // a link there may lead to other mounts than its text
		return "", false
	}
	link, err := openIn(e.dir, e.name, unix.O_PATH)
	if err != nil {
		return "", false
	}
	defer link.Close() //nolint:errcheck // it was only looked at
	if info, err := link.Stat(); err != nil || !trusted(ownerOf(info)) {
		return "", false
	}
	target, err = entry{dir: link}.readlink()
	return target, err == nil
}

func ownerOf(info fs.FileInfo) uint32 { return info.Sys().(*syscall.Stat_t).Uid }

func trusted(uid uint32) bool { return uid == 0 || int(uid) == os.Geteuid() }
