package identity

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"tarn/internal/durable"
)

type file struct {
	name string
	data []byte
}

// disk is a directory of identity files. Each write and removal is atomic, and the steps before a sync
// are durable before any step after it.
type disk struct {
	dir string
	// before, if not nil, is called before each step. Tests return an error from it to simulate a
	// crash.
	before func(step string) error
}

func (d disk) step(name string) error {
	if d.before == nil {
		return nil
	}
	return d.before(name)
}

func (d disk) make() error {
	if err := os.MkdirAll(d.dir, 0o700); err != nil {
		return fmt.Errorf("create identity directory: %w", err)
	}
	return nil
}

func (d disk) write(files ...file) error {
	for _, f := range files {
		if err := d.step("write " + f.name); err != nil {
			return err
		}
		if err := durable.Replace(filepath.Join(d.dir, f.name), f.data); err != nil {
			return fmt.Errorf("write %s: %w", f.name, err)
		}
	}
	return nil
}

func (d disk) sync() error {
	if err := d.step("sync"); err != nil {
		return err
	}
	return durable.SyncDir(d.dir)
}

func (d disk) remove(name string) error {
	if err := d.step("remove " + name); err != nil {
		return err
	}
	if err := os.Remove(filepath.Join(d.dir, name)); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("remove %s: %w", name, err)
	}
	return nil
}
