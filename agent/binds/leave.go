package binds

import (
	"errors"
	"os"
	"path/filepath"

	"tarn/internal/machine"
	"tarn/internal/mounts"
	"tarn/zfs"
)

// Return mounts the wanted bind mounts of the record in dir again, as far as their datasets are mounted, and ends the
// record. No Keeper may be running there.
func Return(dir string) error {
	file, boot := filepath.Join(dir, recordFile), machine.Boot()
	all, err := load(file, boot)
	if err != nil {
		return err
	}
	all, _ = all.withFenced(dir, boot)
	for _, b := range all.sorted() {
		if isWanted(b, boot) {
			err = errors.Join(err, b.giveBack())
		}
		if b.isSealed() {
			unseal(b.Dir)
		}
	}
	return errors.Join(err, os.RemoveAll(file), os.RemoveAll(filepath.Join(dir, fencedDir)))
}

func (b Bind) giveBack() error {
	table, err := mounts.Read()
	own, _ := table.At(b.Home)
	if there, _ := table.At(b.Dir); zfs.DatasetOf(own) == "" || there.Device == own.Device {
		return err
	}
	if err := b.mount(table, own); !errors.Is(err, errDirReused) && !errors.Is(err, errDirGone) {
		return err
	}
	return nil
}
