package treewatch

import (
	"slices"
	"sync"

	"tarn/agent/foreign"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/zfs"
)

// foreignExports returns treediff.Input.Exported. It reads the server's exports only if a dataset is new, and then once.
func (t *Trees) foreignExports() func(zfs.Dataset) *tarnv1.ForeignExport {
	if t.exports == nil {
		return nil
	}
	read := sync.OnceValues(func() (foreign.Server, error) { return foreign.Read(*t.exports) })
	return func(d zfs.Dataset) *tarnv1.ForeignExport {
		server, _ := read() // without the table of mounts, the paths still count
		if len(server.Exports) == 0 {
			return nil
		}
		found := server.To([]foreign.Dataset{{Name: d.Name, Mountpoint: d.Mountpoint}}, nil)
		foreign.FitReport(found)
		// The other exports stay as they are, and become a problem.
		ends := func(e *tarnv1.ForeignExport) bool { return e.GetReach() == tarnv1.ExportReach_EXPORT_REACH_MOUNTPOINT }
		if i := slices.IndexFunc(found.GetExports(), ends); i >= 0 {
			return found.GetExports()[i]
		}
		return nil
	}
}
