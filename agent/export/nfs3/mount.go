package nfs3

import (
	"path"
	"path/filepath"
	"slices"
	"strings"
)

// mountProcedures is the table of the MOUNT protocol, version 3.
func mountProcedures() []procedure { return mountTable(mountTree, listPaths((*call).visible)) }

func mountTable(mount, list func(*call) func() error) []procedure {
	return []procedure{
		{"MOUNT NULL", 0, nothing},
		{"MOUNT MNT", 0, mount},
		{"MOUNT DUMP", 0, dumpMounts},
		{"MOUNT UMNT", 0, unmount},
		{"MOUNT UMNTALL", 0, nothing},
		{"MOUNT EXPORT", 0, list},
	}
}

// authSys is AUTH_SYS, the credential flavor that the server offers.
const authSys = 1

// mountTree implements MNT: it replies with the handle of a tree, or of a directory in one.
func mountTree(c *call) func() error {
	dir := string(c.in.bytes(1024))
	return func() error {
		t, rest := c.byPath(filepath.Clean(dir))
		if t == nil {
			// Reply as for a forbidden path, so that clients cannot probe which paths exist.
			return statusAcces
		}
		return mountStatus(c.withTree(t, reads, func(p *place, e Export, _ bool) error {
			st, err := p.stat(path.Join(".", rest))
			if err != nil {
				return err
			}
			f := &file{place: p, name: path.Join(".", rest), st: st}
			if err := f.checkDir(); err != nil {
				return err
			}
			c.replyMounted(c.seal.handle(e.FSID, nodeOf(&st)))
			return nil
		}))
	}
}

func (c *call) replyMounted(handle []byte) {
	c.out.bytes(handle)
	c.out.u32(1)
	c.out.u32(authSys)
}

// dumpMounts implements DUMP with an empty list, because the server does not track mounts.
func dumpMounts(c *call) func() error {
	return func() error {
		c.out.b = c.out.b[:0]
		c.out.flag(false)
		return nil
	}
}

func unmount(c *call) func() error {
	_ = c.in.bytes(1024)
	return nil
}

// listPaths implements EXPORT: it lists the paths that visible returns for the client.
func listPaths(visible func(*call) []string) func(*call) func() error {
	return func(c *call) func() error {
		return func() error {
			c.out.b = c.out.b[:0]
			for _, path := range visible(c) {
				c.out.flag(true)
				c.out.text(path)
				c.out.flag(false) // empty group list: other clients are not disclosed
			}
			c.out.flag(false)
			return nil
		}
	}
}

func (c *call) visible() []string {
	c.mu.Lock()
	defer c.mu.Unlock()
	var paths []string
	for _, t := range c.trees {
		if _, ok := t.export().Access(c.peer); ok {
			paths = append(paths, t.export().Name)
		}
	}
	slices.SortFunc(paths, strings.Compare)
	return paths
}
