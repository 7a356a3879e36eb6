package nfs3

import (
	"cmp"
	"hash/fnv"
	"slices"
)

// dirEntry is a name in a directory with its READDIR cookie. The cookie is a hash of the name, so that
// a listing resumes at the right place even if entries were created or removed meanwhile. Cookies 1
// and 2 are "." and "..".
type dirEntry struct {
	cookie uint64
	name   string
}

func entriesOf(names []string) []dirEntry {
	all := []dirEntry{{1, "."}, {2, ".."}}
	for _, name := range names {
		h := fnv.New64a()
		_, _ = h.Write([]byte(name))
		// Clear the top bit, because some clients treat cookies as signed.
		all = append(all, dirEntry{max(h.Sum64()&(1<<63-1), 3), name})
	}
	slices.SortFunc(all, func(a, b dirEntry) int { return cmp.Or(cmp.Compare(a.cookie, b.cookie), cmp.Compare(a.name, b.name)) })
	return all
}

// Upper bounds of sizes on the wire.
const (
	listingBytes   = 4 + 84 + 8 + 8 // attributes of the directory, verifier, the two ends
	entryBytes     = 4 + 8 + 8      // follows, file id, cookie
	entryPlusBytes = 4 + 84 + 4     // attributes, whether a handle follows
)

func readDir(c *call) func() error {
	handle, cookie, _, count := c.in.handle(), c.in.u64(), c.in.u64(), c.in.u32()
	return func() error { return c.listing(handle, cookie, count, count, false) }
}

func readDirPlus(c *call) func() error {
	handle, cookie, _, dirCount, maxCount := c.in.handle(), c.in.u64(), c.in.u64(), c.in.u32(), c.in.u32()
	return func() error { return c.listing(handle, cookie, dirCount, maxCount, true) }
}

// listing writes as many directory entries after cookie as fit. dirCount limits the bytes of names,
// file IDs and cookies, and maxCount limits the whole reply.
func (c *call) listing(handle []byte, cookie uint64, dirCount, maxCount uint32, plus bool) error {
	return c.withFile(handle, reads, func(dir *file) error {
		if err := dir.checkDir(); err != nil {
			return err
		}
		names, err := dir.names(dir.name)
		if err != nil {
			return err
		}
		c.postOpAttr(dir.place, dir.name)
		c.out.u64(0) // no cookie verifier, because cookies stay valid
		entries := entriesOf(names)
		at, _ := slices.BinarySearchFunc(entries, cookie, func(e dirEntry, after uint64) int {
			if e.cookie <= after {
				return -1
			}
			return 1
		})
		named, total, wrote := 0, listingBytes, 0
		for _, e := range entries[at:] {
			size := entryBytes + padded(len(e.name))
			named += size
			total += size
			if plus {
				total += entryPlusBytes + padded(handleBytes)
			}
			if total > int(min(maxCount, maxData)) || plus && named > int(min(dirCount, maxData)) {
				if wrote == 0 {
					return statusTooSmall
				}
				c.out.flag(false)
				c.out.flag(false) // not the end
				return nil
			}
			listed, err := c.writeEntry(dir, e, plus)
			if err != nil {
				return err // skipping the entry would make it look deleted
			}
			if listed {
				wrote++
			}
		}
		c.out.flag(false)
		c.out.flag(true)
		return nil
	})
}

// writeEntry writes one entry of a listing. It returns false if the file no longer exists.
func (c *call) writeEntry(dir *file, e dirEntry, plus bool) (bool, error) {
	handle, st, err := c.resolve(dir, e.name)
	if isGone(err) {
		return false, nil
	}
	if err != nil {
		return false, err
	}
	c.out.flag(true)
	c.out.u64(st.Ino)
	c.out.text(e.name)
	c.out.u64(e.cookie)
	if plus {
		c.postOpAttrOf(dir.place, st)
		c.out.flag(true)
		c.out.bytes(handle)
	}
	return true, nil
}
