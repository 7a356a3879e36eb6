package nfs3

import (
	"errors"
	"io"
	"math"
	"os"

	"golang.org/x/sys/unix"
)

func read(c *call) func() error {
	handle, offset, count := c.in.handle(), c.in.u64(), c.in.u32()
	return func() error {
		return c.withFile(handle, reads, func(f *file) error {
			if offset > math.MaxInt64-maxData {
				return statusInval
			}
			data, st, err := f.read(int64(offset), min(count, maxData))
			if err != nil {
				return err
			}
			c.postOpAttrOf(f.place, &st)
			c.out.u32(uint32(len(data)))
			c.out.flag(offset+uint64(len(data)) >= st.Size)
			c.out.bytes(data)
			return nil
		})
	}
}

func (f *file) read(offset int64, count uint32) ([]byte, unix.Statx_t, error) {
	in, st, err := f.openContent(os.O_RDONLY)
	if err != nil {
		return nil, st, err
	}
	data := make([]byte, count)
	n, err := in.ReadAt(data, offset)
	if errors.Is(err, io.EOF) {
		err = nil
	}
	return data[:n], st, errors.Join(err, in.Close())
}

// Values of stable_how: how durable a write is when it is acknowledged.
const (
	unstable = 0
	dataSync = 1
	fileSync = 2
)

func write(c *call) func() error {
	handle, offset, count, stable := c.in.handle(), c.in.u64(), c.in.u32(), c.in.u32()
	data := c.in.bytes(maxData)
	return func() error {
		return c.withFile(handle, writes, func(f *file) error {
			if uint64(count) != uint64(len(data)) || stable > fileSync {
				return statusInval
			}
			if offset > maxFile-uint64(len(data)) {
				return statusFBig
			}
			promise := f.writeVerifier() // read first, so that a sync failure during the write invalidates it
			if err := f.write(data, int64(offset), stable != unstable); err != nil {
				return err
			}
			c.wccData(f.place, f.name)
			c.out.u32(count)
			if stable != unstable {
				stable = fileSync
			}
			c.out.u32(stable)
			c.out.b = append(c.out.b, promise[:]...)
			return nil
		})
	}
}

func (f *file) write(data []byte, offset int64, sync bool) error {
	out, _, err := f.openContent(os.O_WRONLY)
	if err != nil {
		return err
	}
	_, err = out.WriteAt(data, offset)
	if err == nil && sync {
		err = f.sync(out)
	}
	if err == nil && !sync && f.keep(f.node, out) {
		return nil
	}
	return errors.Join(err, out.Close())
}

func commit(c *call) func() error {
	handle, _, _ := c.in.handle(), c.in.u64(), c.in.u32()
	return func() error {
		return c.withFile(handle, writes, func(f *file) error {
			in, err := f.openForCommit()
			if err != nil {
				return err
			}
			if err := errors.Join(f.sync(in), in.Close()); err != nil {
				return err
			}
			promise := f.writeVerifier()
			c.wccData(f.place, f.name)
			c.out.b = append(c.out.b, promise[:]...)
			return nil
		})
	}
}

// openForCommit returns the descriptor that was kept from an unstable write, or else opens the file.
func (f *file) openForCommit() (*os.File, error) {
	if kept := f.take(f.node); kept != nil {
		return kept, nil
	}
	in, _, err := f.openContent(os.O_RDONLY)
	if errors.Is(err, os.ErrPermission) {
		in, _, err = f.openContent(os.O_WRONLY)
	}
	return in, err
}
