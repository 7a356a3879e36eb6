package dirzfs

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"sync"

	"golang.org/x/sys/unix"

	"tarn/zfs"
	"tarn/zfs/dirzfs/internal/tree"
)

// chunkBuffers lends buffers of one chunk.
var chunkBuffers = sync.Pool{New: func() any { b := make([]byte, tree.ChunkSize); return &b }}

// content reads a file's chunks into the entry.
func (w *walker) content(ctx context.Context, d *dir, name string, e *tree.Entry) error {
	f, err := d.open(name, unix.O_RDONLY)
	if err != nil {
		return err
	}
	defer f.Close() //nolint:errcheck // read only
	var st unix.Stat_t
	if err := unix.Fstat(int(f.Fd()), &st); err != nil {
		return err
	}
	if st.Mode&unix.S_IFMT != unix.S_IFREG {
		return os.ErrNotExist // replaced since it was listed
	}
	if st.Size > tree.MaxFile {
		return fmt.Errorf("%w: %s has %d bytes, holes included, and more than %d cannot be replicated: make it smaller, or remove it",
			zfs.ErrUnsupported, d.path(name), st.Size, int64(tree.MaxFile))
	}
	if err := w.cleanPages(f); err != nil {
		return err
	}
	e.Size = st.Size
	isHole := func(i, n int) bool { return st.Blocks*512 < st.Size && hole(f, i, n) }
	buf := chunkBuffers.Get().(*[]byte)
	defer chunkBuffers.Put(buf)
	return e.Fill(w.putNew, func(first int, refs []tree.Ref) (bool, error) {
		if isHole(first, len(refs)) {
			return true, ctx.Err()
		}
		for i := range refs {
			if err := ctx.Err(); err != nil {
				return false, err
			}
			if isHole(first+i, 1) {
				continue
			}
			if refs[i], err = w.chunk(f, first+i, (*buf)[:tree.ChunkLen(st.Size, first+i)]); err != nil {
				return false, err
			}
		}
		return false, nil
	})
}

// hole asks the file system whether n chunks from i on have no data.
func hole(f *os.File, i, n int) bool {
	off := int64(i) * tree.ChunkSize
	data, err := unix.Seek(int(f.Fd()), off, unix.SEEK_DATA)
	return errors.Is(err, unix.ENXIO) || err == nil && data >= off+int64(n)*tree.ChunkSize
}

// chunk reads chunk i of a file into data, and stores it if the walk does.
func (w *walker) chunk(f *os.File, i int, data []byte) (ref tree.Ref, err error) {
	n, err := f.ReadAt(data, int64(i)*tree.ChunkSize)
	if err != nil && !errors.Is(err, io.EOF) {
		return ref, err
	}
	clear(data[n:]) // the file became shorter: the second stat will tell
	full, part := zeros(data)
	if full {
		return ref, nil
	}
	ref = tree.Ref{Hash: tree.Sum(data), Zeros: part}
	if !w.keep {
		return ref, nil
	}
	return ref, w.batch.Chunk(ref.Hash, data)
}

// cleanPages writes a file's dirty pages out before they are read: a store through a
// mapping changes the ctime only when its page was clean, and would be seen by no later
// walk. Nobody maps files that are unmounted and without holders.
func (w *walker) cleanPages(f *os.File) error {
	if w.p.quiet.isFree(w.ds.GUID) {
		return nil
	}
	var fs unix.Statfs_t
	if err := unix.Fstatfs(int(f.Fd()), &fs); err != nil {
		return err
	}
	if fs.Type == unix.OVERLAYFS_SUPER_MAGIC { // the pages are those of a file below it, which only this reaches
		return unix.Fdatasync(int(f.Fd()))
	}
	const all = unix.SYNC_FILE_RANGE_WAIT_BEFORE | unix.SYNC_FILE_RANGE_WRITE | unix.SYNC_FILE_RANGE_WAIT_AFTER
	err := unix.SyncFileRange(int(f.Fd()), 0, 0, all)
	if errors.Is(err, unix.ENOSYS) || errors.Is(err, unix.EINVAL) || errors.Is(err, unix.ESPIPE) {
		return f.Sync() // a file system without it
	}
	return err
}

// zeros tells whether all of data is zero, and whether any whole block is.
func zeros(data []byte) (all, some bool) {
	all = true
	var zero [tree.BlockSize]byte
	for len(data) > 0 {
		n := min(len(data), tree.BlockSize)
		if bytes.Equal(data[:n], zero[:n]) {
			some = some || n == tree.BlockSize
		} else {
			all = false
		}
		data = data[n:]
	}
	return all, some
}
