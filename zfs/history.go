package zfs

import (
	"slices"
)

// History is the versions of one dataset, ordered by createtxg. Its methods look at
// snapshots alone; bookmarks are skipped.
type History []Version

// Newest returns the newest snapshot, or the zero Version if there is none.
func (h History) Newest() Version {
	for _, v := range slices.Backward(h) {
		if v.Kind == KindSnapshot {
			return v
		}
	}
	return Version{}
}

// Named finds a snapshot by its name after the @.
func (h History) Named(name string) (Version, bool) {
	for _, v := range h {
		if v.Kind == KindSnapshot && v.Name == name {
			return v, true
		}
	}
	return Version{}, false
}

// Find finds a snapshot by its GUID. No snapshot has GUID 0.
func (h History) Find(guid GUID) (Version, bool) {
	for _, v := range h {
		if guid != 0 && v.Kind == KindSnapshot && v.GUID == guid {
			return v, true
		}
	}
	return Version{}, false
}

// GUIDs lists the GUIDs of the snapshots, newest first.
func (h History) GUIDs() []GUID {
	var list []GUID
	for _, v := range slices.Backward(h) {
		if v.Kind == KindSnapshot {
			list = append(list, v.GUID)
		}
	}
	return list
}

// Snapshots returns the snapshots in a new slice.
func (h History) Snapshots() History {
	return slices.DeleteFunc(slices.Clone(h), func(v Version) bool { return v.Kind != KindSnapshot })
}

// After returns the snapshots after the one with a GUID; all of them if none has it.
func (h History) After(guid GUID) History {
	snaps := h.Snapshots()
	return snaps[slices.IndexFunc(snaps, func(v Version) bool { return v.GUID == guid })+1:]
}
