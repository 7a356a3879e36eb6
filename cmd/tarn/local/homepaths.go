package local

import (
	"cmp"
	"context"
	"maps"
	"slices"

	"tarn/agent/offsite"
	"tarn/cmd/tarn/command"
)

// Homes has the copies of an off-site host by the directories that they have at home.
type Homes map[string][]offsite.Copy

// ReadHomes reads the copies of this machine. It finds none without root, or if this is no off-site host.
func ReadHomes(ctx context.Context) (h Homes, err error) {
	if d, _ := readDaemons(); needRoot() != nil || d.agent == nil || !d.agent.Offsite.Enabled {
		return nil, nil
	}
	err = onBox(func(b box) error {
		all, _, err := b.Copies(ctx)
		h = homesOf(all)
		return err
	})
	return h, err
}

// CheckKnown fails if ReadHomes has failed with unread, and the states of a path come from copies. A copy has a mountpoint
// of its own, but that may be the path of another share at home.
func CheckKnown(unread error, copyDirs []string) error {
	if unread == nil || len(copyDirs) == 0 {
		return nil
	}
	return command.Fail(command.ExitFailure, "cannot tell which share has the path %s: %w", command.FileWord(copyDirs[0]), unread).
		Next("repeat the command when `tarn offsite list` works")
}

func homesOf(all []offsite.Copy) Homes {
	h := Homes{}
	for _, c := range all {
		dir := c.Label.GetPath()
		if source := c.Source().GetName(); source != "" { // the mountpoints of a system would hide this host's own
			dir = "/" + source
		}
		if dir != "" && !c.Divergent && !c.Volume {
			h[dir] = append(h[dir], c)
		}
	}
	for dir, copies := range h {
		h[dir] = slices.DeleteFunc(slices.Clone(copies), func(c offsite.Copy) bool { return isReplaced(c, copies) })
	}
	return h
}

// isReplaced reports whether home no longer updates c, but updates one of the others that has its tree or its name.
func isReplaced(c offsite.Copy, others []offsite.Copy) bool {
	return !c.Left.IsZero() && slices.ContainsFunc(others, func(o offsite.Copy) bool {
		return o.Left.IsZero() && (treeOf(o) == treeOf(c) || o.ShareName == c.ShareName)
	})
}

// treeOf returns the id of a copy's group, or else that of its share.
func treeOf(c offsite.Copy) string { return cmp.Or(c.Group(), c.ShareID) }

// ByDataset returns the directory of each copy by its dataset's name.
func (h Homes) ByDataset() map[string]string {
	paths := map[string]string{}
	for dir, copies := range h {
		for _, c := range copies {
			paths[c.Name] = dir
		}
	}
	return paths
}

// CheckUnique fails if the copies of several trees or single shares have one of the directories.
func (h Homes) CheckUnique(dirs []string) error {
	for _, dir := range dirs {
		names := map[string]string{}
		for _, c := range h[dir] {
			names[treeOf(c)] = c.ShareName
		}
		if len(names) > 1 {
			return command.Usage("several shares have the path %s: %s", command.FileWord(dir), command.SomeOf(slices.Sorted(maps.Values(names)))).
				Next("`tarn offsite mount SHARE DIRECTORY` mounts one of them")
		}
	}
	return nil
}
