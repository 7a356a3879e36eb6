package dirzfs

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"reflect"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"tarn/zfs/dirzfs/internal/tree"
)

// kept returns the attributes of a node that snapshots keep: user.*, and on the nodes of a GlusterFS
// brick also trusted.* and POSIX ACLs, which needs root. The trees of other datasets thus stay equal
// on all hosts, whatever their rights and builds, and no stream can grant file capabilities.
func kept(all []tree.Xattr, kind tree.Kind) (list []tree.Xattr) {
	brick := os.Geteuid() == 0 && slices.ContainsFunc(all, func(x tree.Xattr) bool {
		return x.Name == "trusted.gfid" || strings.HasPrefix(x.Name, "trusted.glusterfs.")
	})
	for _, x := range all {
		ofBrick := strings.HasPrefix(x.Name, "trusted.") || strings.HasPrefix(x.Name, "system.posix_acl_")
		if kind.MayHave(x.Name) && (strings.HasPrefix(x.Name, "user.") || brick && ofBrick) {
			list = append(list, x)
		}
	}
	return list
}

// xattrs reads the attributes of a node that snapshots keep. It follows no symlink.
func (d *dir) xattrs(name string, kind tree.Kind) ([]tree.Xattr, error) {
	if n, err := unix.Llistxattr(d.proc(name), nil); n == 0 || errors.Is(err, unix.ENOTSUP) || errors.Is(err, unix.EACCES) {
		return nil, nil
	}
	path := d.proc(name)
	buf := make([]byte, 64<<10)
	n, err := unix.Llistxattr(path, buf)
	if err != nil {
		return nil, fmt.Errorf("list attributes of %s: %w", d.path(name), err)
	}
	var names, list []tree.Xattr
	for _, attr := range slices.Sorted(strings.SplitSeq(string(buf[:n]), "\x00")) {
		names = append(names, tree.Xattr{Name: attr})
	}
	for _, x := range kept(names, kind) {
		n, err := unix.Lgetxattr(path, x.Name, buf)
		if errors.Is(err, unix.ENODATA) {
			continue
		}
		if err != nil {
			return nil, fmt.Errorf("read attribute %s of %s: %w", x.Name, d.path(name), err)
		}
		list = append(list, tree.Xattr{Name: x.Name, Value: bytes.Clone(buf[:n])})
	}
	return list, nil
}

// setXattrs makes the attributes that snapshots keep match e. It follows no symlink.
func (a *applier) setXattrs(d *dir, name string, e *tree.Entry) error {
	want := kept(e.Xattrs, e.Kind)
	have, err := d.xattrs(name, e.Kind)
	if err != nil || reflect.DeepEqual(have, want) {
		return err
	}
	if !a.root {
		if err := d.chmod(name, 0o700); err != nil {
			return err
		}
	}
	for _, x := range have {
		if err := unix.Lremovexattr(d.proc(name), x.Name); err != nil {
			return fmt.Errorf("remove attribute %s of %s: %w", x.Name, d.path(name), err)
		}
	}
	for _, x := range want {
		if err := unix.Lsetxattr(d.proc(name), x.Name, x.Value, 0); err != nil {
			return fmt.Errorf("set attribute %s of %s: %w", x.Name, d.path(name), err)
		}
	}
	return nil
}
