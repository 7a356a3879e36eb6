package zfs

import (
	"context"
	"fmt"
	"regexp"
	"slices"
	"sort"
	"strings"
)

// Damage is one permanent error of a pool: data that ZFS has found unreadable and
// cannot mend.
type Damage struct {
	Dataset  string // "" if ZFS no longer knows the dataset
	Snapshot string // name after the @; "" for the filesystem itself
	Place    string // path of a file in the dataset, or ZFS's name for a metadata object
}

// String formats the location as zpool status does.
func (d Damage) String() string {
	if d.Snapshot != "" {
		return d.Dataset + "@" + d.Snapshot + ":" + d.Place
	}
	return d.Dataset + ":" + d.Place
}

// Damage lists the permanent errors of a pool (zpool status -v), or nil if there are none. ZFS drops
// an entry two scrubs after the damaged data were removed or repaired.
func (h *Host) Damage(ctx context.Context, pool string) ([]Damage, error) {
	if err := h.allow(ctx, "status", pool); err != nil {
		return nil, err
	}
	out, err := h.output(ctx, invocation{op: "status", object: pool, pool: true, args: []string{"status", "-v", pool}})
	if err != nil {
		return nil, err
	}
	places := damagedPlaces(string(out))
	var mounts []Dataset
	for _, p := range places {
		if mounts == nil && (p[0] == '/' || len(endOfName.FindAllString(p, 2)) > 1) { // the entry alone does not tell the dataset
			if mounts, err = h.Datasets(ctx, pool); err != nil {
				return nil, fmt.Errorf("find mounts: %w", err)
			}
		}
	}
	var list []Damage
	for _, p := range places {
		list = append(list, damageOf(p, mounts))
	}
	return list, nil
}

// damagedPlaces reads the list at the end of zpool status -v.
func damagedPlaces(out string) []string {
	_, list, found := strings.Cut(out, "Permanent errors have been detected in the following files:")
	if !found {
		return nil
	}
	var places []string
	for line := range strings.Lines(list) {
		if line = strings.TrimSpace(line); line != "" {
			places = append(places, line)
		}
	}
	return places
}

// endOfName matches where the name of a dataset or a snapshot may end in an entry. Names and paths may have colons.
var endOfName = regexp.MustCompile(`:[/<]`)

// damageOf parses one entry of that list: "pool/ds:/file", "pool/ds@snap:<0x0>", "<0x1b>:<0x2>", or
// the path of a file in a mounted filesystem.
func damageOf(place string, mounts []Dataset) Damage {
	if place[0] == '/' {
		// The longest mountpoint wins: filesystems are mounted inside others.
		sort.Slice(mounts, func(i, j int) bool { return len(mounts[i].Mountpoint) > len(mounts[j].Mountpoint) })
		for _, d := range mounts {
			if rest, ok := strings.CutPrefix(place, strings.TrimSuffix(d.Mountpoint, "/")+"/"); ok && d.Mounted {
				return Damage{Dataset: d.Name, Place: "/" + rest}
			}
		}
		return Damage{Place: place}
	}
	var name, rest string
	for i, at := range endOfName.FindAllStringIndex(place, -1) {
		// "p/c:/users:/file" is in p/c:/users if that exists, and otherwise in p/c.
		dataset, _, _ := strings.Cut(place[:at[0]], "@")
		if i == 0 || !strings.Contains(name, "@") && slices.ContainsFunc(mounts, func(d Dataset) bool { return d.Name == dataset }) {
			name, rest = place[:at[0]], place[at[0]+1:]
		}
	}
	if dataset, snapshot, err := ValidateSnapshot(name); err == nil {
		return Damage{Dataset: dataset, Snapshot: snapshot, Place: rest}
	}
	if ValidateDataset(name) == nil {
		return Damage{Dataset: name, Place: rest}
	}
	return Damage{Place: place}
}
