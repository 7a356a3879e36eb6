package foreign

import (
	"path"
	"regexp"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	"tarn/agent/export"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/zfs"
)

const nfsProperty, smbProperty = zfs.PropShareNFS, zfs.PropShareSMB

func isShared(p zfs.Properties, property string) bool {
	names, _ := p.Exports()
	return slices.Contains(names, property)
}

// byProperties returns the exports that ZFS makes of the wanted datasets.
func (m pathMap) byProperties(datasets []Dataset) (all []*tarnv1.ForeignExport) {
	for _, property := range []string{nfsProperty, smbProperty} {
		heirs := map[string][]Dataset{} // by holder
		for _, d := range datasets {
			if isShared(d.Properties, property) {
				holder := m.holderOf(d, property)
				heirs[holder] = append(heirs[holder], d)
			}
		}
		for _, d := range datasets {
			if len(heirs[d.Name]) > 0 {
				all = append(all, m.byProperty(d, property, heirs[d.Name])...)
			}
		}
	}
	return slices.DeleteFunc(all, func(e *tarnv1.ForeignExport) bool { return len(e.GetDatasets())+len(e.GetCrossed()) == 0 })
}

// withoutIgnored takes the datasets out of the exports of properties for which ZFS has written an entry in vain, and
// gives them an export that is not in force.
func (m pathMap) withoutIgnored(exports []*tarnv1.ForeignExport, entries []export.ForeignEntry) (all []*tarnv1.ForeignExport) {
	ignored := map[[2]string]bool{}
	for _, e := range slices.Backward(entries) { // one in force precedes its repetitions
		if e.ByZFS() {
			ignored[[2]string{e.Path, e.Client}] = e.NotInForce
		}
	}
	for _, e := range exports {
		isIgnored := func(name string) bool {
			return ignored[[2]string{m.datasets[name].Mountpoint, e.GetGrant().GetClient()}]
		}
		if !slices.ContainsFunc(e.GetDatasets(), isIgnored) {
			all = append(all, e)
			continue
		}
		idle := proto.CloneOf(e)
		idle.NotInForce, idle.Datasets = true, slices.DeleteFunc(idle.Datasets, func(name string) bool { return !isIgnored(name) })
		if e.Datasets = slices.DeleteFunc(e.Datasets, isIgnored); len(e.GetDatasets()) > 0 {
			all = append(all, e)
		}
		all = append(all, idle)
	}
	return all
}

// holderOf returns the dataset from which d inherits a property, or the topmost known one.
func (m pathMap) holderOf(d Dataset, property string) string {
	for d.Properties[property].Source == zfs.SourceInherited {
		parent, known := m.datasets[path.Dir(d.Name)]
		if !known {
			break
		}
		d = parent
	}
	return d.Name
}

func (m pathMap) byProperty(holder Dataset, property string, heirs []Dataset) (all []*tarnv1.ForeignExport) {
	common := &tarnv1.ForeignExport{
		Origin: tarnv1.ExportOrigin_EXPORT_ORIGIN_SHARENFS, Reach: tarnv1.ExportReach_EXPORT_REACH_MOUNTPOINT, Holder: holder.Name, Path: holder.Mountpoint,
	}
	for _, d := range heirs {
		if !d.LeftOut {
			common.Datasets = append(common.Datasets, d.Name)
		} else if d.Mountpoint != "" {
			addOther(common, d.Mountpoint)
		}
	}
	if property == smbProperty {
		common.Origin, common.Grant = tarnv1.ExportOrigin_EXPORT_ORIGIN_SHARESMB, &tarnv1.ClientGrant{}
		return []*tarnv1.ForeignExport{common}
	}
	for _, entry := range parseShareNFS(heirs[0].Properties[property].Value) {
		e := proto.CloneOf(common)
		e.Grant, e.EndingOptions = grantOf(entry.Client, entry.Options), endingOptions(entry.Options)
		if all = append(all, e); crossesMounts(entry.Options) && e.GetPath() != "" {
			all = append(all, m.cross(e)...)
		}
	}
	return all
}

// hostPattern matches one client in a list of sharenfs. Colons separate them, so an IPv6 address is in brackets.
var hostPattern = regexp.MustCompile(`@?\[[^\]]*\][^:]*|[^:]+`)

// parseShareNFS returns the entries into which OpenZFS on Linux turns a value of sharenfs. Each client has the sec= that
// precedes it, and all other options.
func parseShareNFS(value string) (all []export.ForeignEntry) {
	if value == "on" {
		value = "rw,crossmnt"
	}
	security, common := "sec=sys", []string(nil)
	for option := range strings.SplitSeq(value, ",") {
		switch name, argument, named := strings.Cut(option, "="); name {
		case "sec":
			security = option
		case "rw", "ro":
			if !named {
				argument = "*"
			}
			for _, host := range hostPattern.FindAllString(argument, -1) {
				client := strings.NewReplacer("[", "", "]", "").Replace(strings.TrimPrefix(host, "@"))
				all = append(all, export.ForeignEntry{Client: client, Options: []string{security, name}})
			}
		case "anon":
			common = append(common, "anonuid="+argument)
		case "root_mapping":
			common = append(common, "root_squash", "anonuid="+argument)
		default:
			common = append(common, option)
		}
	}
	for i := range all {
		all[i].Options = append(all[i].Options, common...)
	}
	return all
}
