package nfs3

import (
	"errors"
	"net/netip"
	"os"

	"golang.org/x/sys/unix"
)

// file is the file that a handle refers to, resolved for one request.
type file struct {
	*place
	node node
	// name is its path below the tree.
	name string
	st   unix.Statx_t
	// who is the caller after squashing.
	who      who
	readOnly bool
}

// rights is the access level that a request needs: reads or writes.
type rights bool

const (
	reads  rights = false
	writes rights = true
)

// checkAccess checks that the rules give the address peer the wanted rights, and that this host may
// serve the tree. It returns the export and whether the client is read-only.
func (t *tree) checkAccess(s *Server, peer netip.Addr, want rights) (Export, bool, error) {
	e := t.export()
	readOnly, ok := e.Access(peer)
	switch {
	case !ok:
		return e, false, statusAcces
	case bool(want) && readOnly:
		return e, true, statusROFS
	case !s.config.Serving(e.Path, readOnly):
		return e, readOnly, statusJukebox
	}
	return e, readOnly, nil
}

// withFile resolves a handle and runs work on its file with the caller's credentials, through withTree
// and the duplicate request cache.
func (c *call) withFile(handle []byte, want rights, work func(f *file) error) error {
	fsid, n, err := c.seal.open(handle)
	if err != nil {
		return err
	}
	t := c.byFSID(fsid)
	if t == nil {
		return statusStale
	}
	return c.withTree(t, want, func(p *place, e Export, readOnly bool) error {
		return c.once(t, func() error {
			name, st, err := p.find(n)
			if err != nil {
				return err
			}
			f := &file{place: p, node: n, name: name, st: st, who: e.squash(c.who), readOnly: readOnly}
			return f.who.do(func() error { return work(f) })
		})
	})
}

// withTree checks the client's access, opens the tree and runs work. Afterwards it checks again that
// the tree is in place and that this host may serve it, so that work done after a pause of the
// process, or on a tree that was moved away, is not acknowledged.
func (c *call) withTree(t *tree, want rights, work func(p *place, e Export, readOnly bool) error) (err error) {
	if t.closing.Load() || !t.running.TryAcquire(1) {
		return statusJukebox // the tree is being unexported
	}
	defer t.running.Release(1)
	e, readOnly, err := t.checkAccess(c.Server, c.peer, want)
	if err != nil {
		return err
	}
	p, err := t.enter()
	if err != nil {
		return err
	}
	// Close the tree even if work panics, because an open tree cannot be unmounted.
	defer func() { err = errors.Join(err, p.dir.Close()) }()
	p.sync = func(f *os.File) error {
		err := c.config.sync(f)
		if err != nil {
			t.resetVerifier() // the kernel reports a failed write-back only once
		}
		return err
	}
	err = work(p, e, readOnly)
	if err == nil {
		err = p.checkUnmoved()
	}
	if err == nil && !c.config.Serving(e.Path, readOnly) {
		err = statusJukebox
	}
	return err
}

// attributes writes fattr3.
func (c *call) attributes(p *place, st *unix.Statx_t) {
	e := p.export()
	c.out.u32(fileType(st.Mode))
	c.out.u32(uint32(st.Mode) & 0o7777)
	c.out.u32(st.Nlink)
	c.out.u32(st.Uid)
	c.out.u32(st.Gid)
	c.out.u64(st.Size)
	c.out.u64(st.Blocks * 512)
	c.out.u32(st.Rdev_major)
	c.out.u32(st.Rdev_minor)
	c.out.u64(uint64(e.FSID[0])<<56 | uint64(e.FSID[1])<<48 | uint64(e.FSID[2])<<40 | uint64(e.FSID[3])<<32 |
		uint64(e.FSID[12])<<24 | uint64(e.FSID[13])<<16 | uint64(e.FSID[14])<<8 | uint64(e.FSID[15]))
	c.out.u64(st.Ino)
	c.out.time(instantOf(st.Atime.Sec, st.Atime.Nsec))
	c.out.time(instantOf(st.Mtime.Sec, st.Mtime.Nsec))
	c.out.time(instantOf(st.Ctime.Sec, st.Ctime.Nsec))
}

// fileType returns the ftype3 of a mode.
func fileType(mode uint16) uint32 {
	switch mode & unix.S_IFMT {
	case unix.S_IFREG:
		return 1
	case unix.S_IFDIR:
		return 2
	case unix.S_IFBLK:
		return 3
	case unix.S_IFCHR:
		return 4
	case unix.S_IFLNK:
		return 5
	case unix.S_IFSOCK:
		return 6
	}
	return 7
}

// postOpAttr writes post_op_attr: the current attributes of name, if they can be read.
func (c *call) postOpAttr(p *place, name string) {
	st, err := p.stat(name)
	c.out.flag(err == nil)
	if err == nil {
		c.attributes(p, &st)
	}
}

func (c *call) postOpAttrOf(p *place, st *unix.Statx_t) {
	c.out.flag(true)
	c.attributes(p, st)
}

// wccData writes wcc_data. It omits the attributes from before the operation, because another request
// may have changed the file in between.
func (c *call) wccData(p *place, name string) {
	c.out.flag(false)
	c.postOpAttr(p, name)
}

// entry looks up name in dir and returns its handle and attributes.
func (c *call) entry(dir *file, name string) ([]byte, *unix.Statx_t, error) {
	at, err := child(dir.name, name)
	if err != nil {
		return nil, nil, err
	}
	st, err := dir.stat(at)
	if err != nil {
		return nil, nil, err
	}
	n := nodeOf(&st)
	dir.remember(n, dir.node, name)
	return c.seal.handle(dir.export().FSID, n), &st, nil
}

// replyCreated writes the reply for a new entry: its handle, its attributes, and the directory's.
func (c *call) replyCreated(dir *file, name string, what node) error {
	handle, st, err := c.entry(dir, name)
	if err == nil && nodeOf(st) != what {
		err = statusStale // another file has replaced the new one
	}
	if err != nil {
		return err
	}
	c.out.flag(true)
	c.out.bytes(handle)
	c.postOpAttrOf(dir.place, st)
	c.wccData(dir.place, dir.name)
	return nil
}

// checkDir returns statusNotDir unless f is a directory.
func (f *file) checkDir() error {
	if f.st.Mode&unix.S_IFMT != unix.S_IFDIR {
		return statusNotDir
	}
	return nil
}

// openContent opens the file for reading or writing. Like other servers, it lets the owner in
// regardless of the mode: a process that opened the file before a chmod may keep writing, and NFSv3
// does not tell the server about opens.
func (f *file) openContent(flags int) (*os.File, unix.Statx_t, error) {
	opened, st, err := f.open(f.name, f.node, flags)
	if errors.Is(err, os.ErrPermission) && f.who.uid == f.st.Uid {
		err = f.who.asServer(func() (err error) {
			opened, st, err = f.open(f.name, f.node, flags)
			return err
		})
	}
	return opened, st, err
}

// syncAfter returns err if that is not nil. Otherwise it makes the file's attributes, or the
// directory's entries, durable, as NFSv3 requires before the reply. It uses the server's credentials,
// since the caller may lack read permission.
func (f *file) syncAfter(err error) error {
	if err != nil {
		return err
	}
	return f.who.asServer(func() error {
		var entry *os.File
		err := error(os.ErrPermission)
		switch f.st.Mode & unix.S_IFMT {
		case unix.S_IFDIR:
			entry, err = f.dir.OpenFile(f.name, os.O_RDONLY|unix.O_DIRECTORY|unix.O_NOFOLLOW, 0)
		case unix.S_IFREG:
			entry, _, err = f.open(f.name, f.node, os.O_RDONLY)
		}
		if errors.Is(err, os.ErrPermission) {
			return f.syncFS()
		}
		if err != nil {
			return err
		}
		return errors.Join(f.sync(entry), entry.Close())
	})
}

// syncFS syncs the whole file system. It is the fallback for entries that cannot be opened: symbolic
// links, and files that a server without root may not read.
func (f *file) syncFS() error {
	top, err := f.dir.Open(".")
	if errors.Is(err, os.ErrPermission) {
		return nil // even the root is unreadable, so nothing can be synced
	}
	if err != nil {
		return err
	}
	err = unix.Syncfs(int(top.Fd()))
	if err != nil {
		f.resetVerifier()
	}
	return errors.Join(err, top.Close())
}
