package survey

import (
	"slices"
	"sync"

	"tarn/agent/conf"
	"tarn/agent/hostparts"
	"tarn/agent/ways"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/zfs"
)

// foreignExports returns tree.Input.Exported. It reads the server's exports only if a dataset is new, and then once.
func (t *Trees) foreignExports() func(zfs.Dataset) *tarnv1.ForeignExport {
	if !hostparts.HasPaths(t.cfg) || t.cfg.Export.Server != conf.ExportKernel {
		return nil
	}
	read := sync.OnceValues(func() (ways.Server, error) { return ways.Read(hostparts.KernelConfig(t.cfg)) })
	return func(d zfs.Dataset) *tarnv1.ForeignExport {
		server, _ := read() // without the table of mounts, the paths still count
		if len(server.Exports) == 0 {
			return nil
		}
		found := server.To([]ways.Dataset{{Name: d.Name, Mountpoint: d.Mountpoint}}, nil)
		ways.FitReport(found)
		// The other exports stay as they are, and become a problem.
		ends := func(e *tarnv1.ForeignExport) bool { return e.GetReach() == tarnv1.ExportReach_EXPORT_REACH_MOUNTPOINT }
		if i := slices.IndexFunc(found.GetExports(), ends); i >= 0 {
			return found.GetExports()[i]
		}
		return nil
	}
}
