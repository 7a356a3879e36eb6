package binds

import (
	"maps"
	"path"
	"slices"
	"strings"

	"tarn/internal/mounts"
	"tarn/zfs"
)

// Replicas say which datasets of a host are replicas.
type Replicas struct {
	InPlace []Dataset
	// Bases are the datasets whose children are replicas, named by their ids.
	Bases []string
}

// datasets returns the replicas and their guests. Those that are not in place are known only from their mounts, and
// otherwise from the record.
func (r Replicas) datasets(table mounts.Table, known record) []Dataset {
	all, inPlace := map[string]Dataset{}, map[string]string{}
	for _, d := range r.InPlace {
		all[d.key()], inPlace[d.Name] = d, d.Replica
	}
	for _, mount := range table {
		d := r.identify(inPlace, zfs.DatasetOf(mount))
		_, isBind := known[mount.Dir]
		mayBeHome := mount.Root == "/" && !isBind && !mount.IsOfEndpoint()
		if d.Replica != "" && mayBeHome && all[d.key()].Home == "" {
			d.Home = mount.Dir
			all[d.key()] = d
		}
	}
	for _, b := range known {
		d := r.identify(inPlace, b.Dataset)
		if _, found := all[d.key()]; !found && d.Replica != "" {
			d.Home = b.Home
			all[d.key()] = d
		}
	}
	return settleGuests(slices.Collect(maps.Values(all)))
}

// identify returns a dataset with the replica that it is, or lies below. inPlace has the ids by dataset.
func (r Replicas) identify(inPlace map[string]string, dataset string) Dataset {
	if slices.Contains(r.Bases, path.Dir(dataset)) && zfs.ValidateComponent(path.Base(dataset)) == nil {
		return Dataset{Name: dataset, Replica: path.Base(dataset)}
	}
	for name := dataset; name != "." && !strings.Contains(dataset, "@"); name = path.Dir(name) {
		if inPlace[name] != "" {
			return Dataset{Name: dataset, Replica: inPlace[name], Guest: name != dataset}
		}
	}
	return Dataset{}
}

// settleGuests gives each guest to the innermost replica that it is mounted in, and drops those outside of all.
func settleGuests(all []Dataset) (settled []Dataset) {
	replicas := map[string]string{} // by home
	for _, d := range all {
		if !d.Guest {
			replicas[d.Home] = d.Replica
		}
	}
	for _, d := range all {
		if d.Guest {
			d.Replica = ""
		}
		for dir := path.Dir(d.Home); d.Replica == "" && len(dir) > 1; dir = path.Dir(dir) {
			d.Replica = replicas[dir]
		}
		if d.Replica != "" {
			settled = append(settled, d)
		}
	}
	return settled
}
