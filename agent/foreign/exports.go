package foreign

import (
	"slices"

	"google.golang.org/protobuf/proto"

	"tarn/agent/export"
	tarnv1 "tarn/proto/tarn/v1"
)

// maxOthers limits ForeignExport.others.
const maxOthers = 10

// describe returns an entry without the datasets that it reaches.
func (m pathMap) describe(e export.ForeignEntry) *tarnv1.ForeignExport {
	out := &tarnv1.ForeignExport{Origin: tarnv1.ExportOrigin_EXPORT_ORIGIN_TABLE, Path: e.Path, Grant: grantOf(e.Client, e.Options)}
	out.NotInForce, out.EndingOptions = e.NotInForce, endingOptions(e.Options)
	if e.ByZFS() {
		out.Origin, out.Holder = tarnv1.ExportOrigin_EXPORT_ORIGIN_SHARENFS, m.resolve(e.Path).dataset
	} else if e.File != "" {
		out.Origin, out.File, out.Line = tarnv1.ExportOrigin_EXPORT_ORIGIN_FILE, e.File, int32(e.Line)
		if e.LastLine > e.Line {
			out.LastLine = int32(e.LastLine)
		}
	}
	return out
}

// follow returns the ways that an entry opens to the wanted datasets. It leaves the exports that ZFS makes of the known
// datasets to their properties; zfs-fuse puts those into the server's table without a file.
func (m pathMap) follow(e export.ForeignEntry) []*tarnv1.ForeignExport {
	s := m.resolve(e.Path)
	d, known := m.datasets[s.dataset]
	if known && (e.ByZFS() || e.File == "" && e.Path == d.Mountpoint && isShared(d.Properties, nfsProperty)) {
		return nil
	}
	out := m.describe(e)
	switch out.Datasets = []string{s.dataset}; {
	case !m.wanted(s.dataset):
		out.Reach, out.Datasets = tarnv1.ExportReach_EXPORT_REACH_CROSSMNT, nil
	case s.inside != "/":
		out.Reach, out.Grant.Unsupported = tarnv1.ExportReach_EXPORT_REACH_DIRECTORY, onlyDirectory(e.Path)
	case e.Path == d.Mountpoint:
		out.Reach = tarnv1.ExportReach_EXPORT_REACH_MOUNTPOINT
	default:
		out.Reach = tarnv1.ExportReach_EXPORT_REACH_BIND
	}
	var partial []*tarnv1.ForeignExport
	if crossesMounts(e.Options) {
		partial = m.cross(out)
	}
	if s.readOnly && len(out.GetDatasets()) > 0 && !out.GetGrant().GetReadOnly() { // the mounts below it may take writes
		own := proto.CloneOf(out)
		own.Crossed, own.Grant.ReadOnly, out.Datasets = nil, true, nil
		partial = append([]*tarnv1.ForeignExport{own}, partial...)
	}
	if len(out.GetDatasets())+len(out.GetCrossed()) == 0 {
		return partial
	}
	return append([]*tarnv1.ForeignExport{out}, partial...)
}

func onlyDirectory(dir string) string { return "the export of only the directory " + dir }

// cross adds to an export the file systems that are mounted below it. It returns an export of its own for each mount of a
// wanted dataset that is read-only, or shows only a part.
func (m pathMap) cross(e *tarnv1.ForeignExport) (partial []*tarnv1.ForeignExport) {
	plain, listed := proto.CloneOf(e), map[string]bool{}
	for _, name := range e.GetDatasets() {
		listed[name] = true
	}
	for _, dir := range m.below(e.GetPath()) {
		switch s := m.spots[dir]; {
		case !m.wanted(s.dataset):
			addOther(e, dir)
		case s.inside != "/":
			part := proto.CloneOf(plain)
			part.Datasets, part.Crossed, part.Grant.Unsupported = nil, []string{s.dataset}, onlyDirectory(dir)
			partial = append(partial, part)
		case s.readOnly && !plain.GetGrant().GetReadOnly():
			part := proto.CloneOf(plain)
			part.Datasets, part.Crossed, part.Grant.ReadOnly = nil, []string{s.dataset}, true
			partial = append(partial, part)
		case !listed[s.dataset]:
			listed[s.dataset], e.Crossed = true, append(e.Crossed, s.dataset)
		}
	}
	return partial
}

func addOther(e *tarnv1.ForeignExport, dir string) {
	if len(e.GetOthers()) < maxOthers && !slices.Contains(e.GetOthers(), dir) {
		e.Others = append(e.Others, dir)
	}
}
