package binds

import (
	"path"

	"tarn/internal/mounts"
)

// Early is a mount of a boot that needs a dataset before tarn has mounted it.
type Early struct {
	Line mounts.FstabLine
	// Path is the source or the mountpoint that lies in Dataset.
	Dataset, Path string
	// StopsBoot means that the boot ends in emergency mode. Foreign means that tarn does not make the mount later.
	StopsBoot, Foreign bool
}

// Early returns the mounts of a boot that need one of the datasets. It leaves out those that stop no boot, and that tarn
// makes later.
func (h Host) Early(datasets []Dataset) (all []Early) {
	v := h.view(datasets)
	for _, line := range h.Fstab {
		if e := v.needOf(line); e.StopsBoot || e.Foreign {
			all = append(all, e)
		}
	}
	return all
}

// needOf is zero for a line that needs no dataset.
func (v view) needOf(line mounts.FstabLine) (found Early) {
	dir := v.resolve(line.Dir)
	starts := line.IsAuto() || line.IsOnDemand()
	if !starts || !path.IsAbs(dir) || v.datasets[v.spots[dir].key].Home == dir {
		return found
	}
	if name := v.around(path.Dir(dir)); name != "" {
		_, isTarns := v.bindOf(line)
		return Early{Line: line, Dataset: name, Path: dir, StopsBoot: line.Required, Foreign: !isTarns}
	}
	if line.IsOnDemand() {
		return found
	}
	for _, source := range line.Sources() {
		source = v.resolve(source)
		if name := v.around(path.Dir(source)); name != "" {
			return Early{Line: line, Dataset: name, Path: source, StopsBoot: line.Required, Foreign: !line.IsBind()}
		}
		if name := v.around(source); name != "" { // the mount succeeds, and shows an empty directory
			found = Early{Line: line, Dataset: name, Path: source, Foreign: !line.IsBind()}
		}
	}
	return found
}

// around returns the innermost dataset that is mounted at a directory or above it, or "". It may be so by a bind mount.
func (v view) around(dir string) string {
	for ; dir != "/"; dir = path.Dir(dir) {
		if key := v.spots[dir].key; key != "" {
			return v.datasets[key].Name
		}
	}
	return ""
}
