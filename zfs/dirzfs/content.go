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

// chunkBuffers is a pool of buffers of tree.ChunkSize bytes.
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
	isHole := func(i, n int) bool { return st.Blocks*512 < st.Size && isHoleRange(f, i, n) }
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

// isHoleRange reports whether the n chunks starting at chunk i contain no data, according to
// SEEK_DATA.
func isHoleRange(f *os.File, i, n int) bool {
	off := int64(i) * tree.ChunkSize
	data, err := unix.Seek(int(f.Fd()), off, unix.SEEK_DATA)
	return errors.Is(err, unix.ENXIO) || err == nil && data >= off+int64(n)*tree.ChunkSize
}

// chunk reads chunk i of a file into data and returns its reference. It also stores the chunk if
// w.keep is set.
func (w *walker) chunk(f *os.File, i int, data []byte) (ref tree.Ref, err error) {
	n, err := f.ReadAt(data, int64(i)*tree.ChunkSize)
	if err != nil && !errors.Is(err, io.EOF) {
		return ref, err
	}
	clear(data[n:]) // the file shrank; the stat after the read detects that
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

// cleanPages writes back a file's dirty pages before it is read. A write through mmap updates the
// ctime only if the page was clean, so later walks would otherwise miss it. It skips datasets that are
// unmounted and unused, whose files cannot be mapped.
func (w *walker) cleanPages(f *os.File) error {
	if w.p.tracker.isFree(w.ds.GUID) {
		return nil
	}
	var fs unix.Statfs_t
	if err := unix.Fstatfs(int(f.Fd()), &fs); err != nil {
		return err
	}
	if fs.Type == unix.OVERLAYFS_SUPER_MAGIC { // on overlayfs only fdatasync reaches the pages of the underlying file
		return unix.Fdatasync(int(f.Fd()))
	}
	const all = unix.SYNC_FILE_RANGE_WAIT_BEFORE | unix.SYNC_FILE_RANGE_WRITE | unix.SYNC_FILE_RANGE_WAIT_AFTER
	err := unix.SyncFileRange(int(f.Fd()), 0, 0, all)
	if errors.Is(err, unix.ENOSYS) || errors.Is(err, unix.EINVAL) || errors.Is(err, unix.ESPIPE) {
		return f.Sync() // the file system lacks sync_file_range
	}
	return err
}

// zeros reports whether data is all zeros, and whether it contains a whole block of zeros.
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
