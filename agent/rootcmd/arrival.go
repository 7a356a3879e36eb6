package rootcmd

import (
	"bytes"
	"cmp"
	"fmt"
	"maps"
	"path"
	"slices"
	"strings"

	"tarn/agent/naming"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/zfs"
)

// Arrival is a backup that a recovery brings: the records of its sources by the new names.
type Arrival map[string]*tarnv1.RecordedDataset

// Names returns the datasets, parents first.
func (all Arrival) Names() []string { return slices.Sorted(maps.Keys(all)) }

// tops returns the topmost datasets below a pool.
func (all Arrival) tops() []string {
	return slices.DeleteFunc(all.Names(), func(name string) bool {
		return !strings.Contains(name, "/") || strings.Count(name, "/") > 1 && all[path.Dir(name)] != nil
	})
}

// isHarmless reports whether a recorded property makes nothing appear on a host, and makes no program act.
func isHarmless(name string) bool {
	return !zfs.IsUserProperty(name) &&
		!slices.Contains([]string{zfs.PropMountpoint, zfs.PropCanMount, zfs.PropShareNFS, zfs.PropShareSMB, zfs.PropVolMode, "snapdev", zfs.PropKeyLocation}, name)
}

// Steps returns the arguments of the zfs commands that replace a copy's settings by either the harmless properties or the others.
func (all Arrival) Steps(harmless bool) (steps [][]string) {
	names, having := all.Names(), map[string][]string{}
	resets := []string{zfs.PropMountpoint, zfs.PropShareNFS, zfs.PropShareSMB, zfs.PropSystemdIgnore}
	if harmless {
		resets = []string{zfs.PropReadOnly, zfs.PropSetuid, zfs.PropDevices}
	}
	for _, dataset := range names {
		values := map[string]string{zfs.PropCanMount: "on"}
		if all[dataset].GetVolume() {
			if clear(values); !harmless && !slices.Contains(resets, zfs.PropVolMode) {
				resets = append(resets, zfs.PropVolMode)
			}
		}
		maps.Copy(values, all[dataset].GetProperties())
		for name, value := range values {
			if value == "0" && strings.HasSuffix(name, zfs.PropQuota) { // zfs set wants a word
				value = "none"
			}
			if isHarmless(name) == harmless && zfs.IsRecorded(name, value) && zfs.ValidateDataset(dataset) == nil {
				having[name+"="+value] = append(having[name+"="+value], dataset)
			}
		}
	}
	for _, name := range resets {
		for some := range slices.Chunk(all.tops(), namesPerCommand) {
			steps = append(steps, append([]string{"inherit", "-r", name}, some...))
		}
	}
	last := func(s string) int { return strings.Count(s[:min(len(s), 9)], zfs.PropCanMount+"=") } // before it, no other setting mounts
	for _, assignment := range slices.SortedFunc(maps.Keys(having), func(a, b string) int { return cmp.Or(last(a)-last(b), strings.Compare(a, b)) }) {
		for some := range slices.Chunk(having[assignment], namesPerCommand) {
			steps = append(steps, append([]string{"set", assignment}, some...))
		}
	}
	return steps
}

const namesPerCommand = 100

// AsPool returns the zfs commands that move the members from their root up to a pool, and the arrival after them, in which the
// pool has the properties of the former root. Without a pool it changes nothing.
func (all Arrival) AsPool(pool string) (renames [][]string, moved Arrival) {
	if pool == "" {
		return nil, all
	}
	root := all.Names()[0]
	moved, renamed := Arrival{}, map[string]bool{}
	for _, name := range all.Names() {
		moved[pool+strings.TrimPrefix(name, root)] = all[name]
		if top := topBelow(root, name); top != "" && !renamed[top] {
			renames, renamed[top] = append(renames, []string{"rename", root + "/" + top, pool + "/" + top}), true
		}
	}
	moved[pool] = &tarnv1.RecordedDataset{Properties: all[root].GetProperties()} // it has not the key of the former root
	return renames, moved
}

// topBelow returns the first component of a dataset's name below root, or "".
func topBelow(root, dataset string) string {
	top, _, _ := strings.Cut(strings.TrimPrefix(dataset+"/", root+"/"), "/")
	return top
}

// Finish moves the datasets, which are on this machine, up to pool if one is named, and gives them their harmless
// properties. It calls failed for each property that could not be set, and goes on.
func (all Arrival) Finish(pool string, failed func(step []string, err error)) error {
	renames, moved := all.AsPool(pool)
	for _, step := range renames {
		if _, err := runZFS(step...); err != nil {
			return err
		}
	}
	for _, step := range moved.Steps(true) {
		if _, err := runZFS(step...); err != nil {
			failed(step, err)
		}
	}
	return nil
}

// DatasetInUse returns a dataset directly below a pool of this machine that is neither tarn's nor that of an arrival, or "".
func DatasetInUse(pool string) string {
	listing, _ := runZFS("list", "-H", "-r", "-o", "name", pool) // the plan of the recovery has checked the pool
	for name := range strings.Lines(listing) {
		if top := topBelow(pool, strings.TrimSpace(name)); top != "" && !strings.HasPrefix(top, naming.FormerRoot) && top != "tarn" {
			return pool + "/" + top
		}
	}
	return ""
}

func runZFS(args ...string) (string, error) {
	cmd, err := zfs.Command("zfs", args)
	if err != nil {
		return "", err
	}
	said, err := cmd.CombinedOutput()
	if err != nil {
		return "", fmt.Errorf("%s", cmp.Or(string(bytes.TrimSpace(said)), err.Error()))
	}
	return string(said), nil
}
