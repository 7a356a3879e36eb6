package dirzfs

import (
	"encoding/binary"
	"errors"
	"os"

	"tarn/zfs/dirzfs/internal/tree"
)

// unmask restores the file modes of a read-only dataset, whose write bits build c0f5323 cleared. It
// can be repeated after a crash. The caller holds the dataset's lock.
func (p *pool) unmask(ds *datasetRec) error {
	modes := map[string]uint32{} // by "/path", of files that had changed since the tree was taken
	err := p.view(func(m meta) error {
		if b := subBucket(m.tx, bucketModes, ds.GUID); b != nil {
			return b.ForEach(func(k, v []byte) error { modes[string(k)] = binary.BigEndian.Uint32(v); return nil })
		}
		return nil
	})
	if err != nil {
		return err
	}
	top, err := p.openHead(ds)
	if err != nil {
		return err
	}
	defer top.close()
	base, err := p.treeRoot(ds.At)
	if err != nil {
		return err
	}
	if err := p.unmaskNode(top, "", base, modes); err != nil {
		return err
	}
	p.step("modes unmasked")
	return p.update(func(m meta) error {
		ds.Masked = false
		// The signatures are outdated, so drop the index. All files are then read once more.
		return errors.Join(dropSubBucket(m.tx, bucketModes, ds.GUID), dropSubBucket(m.tx, bucketIndex, ds.GUID), m.putDataset(ds))
	})
}

// unmaskNode restores the modes of a node and its descendants. base is its entry in the tree, or nil.
func (p *pool) unmaskNode(d *dir, name string, base *tree.Entry, modes map[string]uint32) error {
	st, err := d.stat(name)
	kind, ok := kindOf(&st)
	if !ok || kind == tree.Symlink || err != nil {
		return err
	}
	mode, known := modes["/"+d.path(name)]
	if !known && base != nil {
		mode, known = base.Mode, true
	}
	want, live := liveMode(mode, os.Geteuid() == 0), st.Mode&0o7777
	// Skip modes that root has changed since. The top directory may have kept its owner's write bit,
	// which moving it requires.
	if known && live != want && live&^0o200 == want&^0o222 {
		if err := d.chmod(name, want); err != nil {
			return err
		}
	}
	if kind != tree.Dir {
		return nil
	}
	var child tree.Hash
	if base != nil {
		child = base.Child
	}
	entries, err := byName(child, p.store.Object)
	if err != nil {
		return err
	}
	return d.each(name, func(sub *dir, n string) error { return p.unmaskNode(sub, n, entries[n], modes) })
}
