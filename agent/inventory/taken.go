package inventory

import (
	"fmt"
	"slices"

	"tarn/agent/naming"
	"tarn/internal/display"
	"tarn/zfs"
)

// TakenUpTo returns the last transaction group before the boundary in naming.MarkTaken, or 0.
func TakenUpTo(d zfs.Dataset, versions []zfs.Version) uint64 {
	return Boundaries{Versions: versions}.Latest(d.Local(naming.MarkTaken))
}

// CheckNotTaken refuses to destroy a dataset that has snapshots from before `tarn offsite take`.
func CheckNotTaken(d zfs.Dataset, versions []zfs.Version) error {
	last := TakenUpTo(d, versions)
	if !slices.ContainsFunc(versions, func(v zfs.Version) bool { return v.Kind == zfs.KindSnapshot && v.CreateTXG <= last && last > 0 }) {
		return nil
	}
	return &zfs.Error{
		Op: "destroy", Object: d.Name, Class: zfs.ErrHeld, Text: "it has snapshots from before `tarn offsite take`",
		Next: fmt.Sprintf("root on the off-site host can give them up with `zfs inherit %s %s`", naming.MarkTaken, display.ShellWord(d.Name)),
	}
}
