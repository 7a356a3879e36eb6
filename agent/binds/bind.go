package binds

import (
	"path"
	"slices"
	"strings"
)

// Bind is a bind mount of a replica, or of a dataset that is mounted inside one.
type Bind struct {
	Replica string `json:"replica"`
	Dataset string `json:"dataset"`
	// Guest means that Dataset is not the replica's, but one below it.
	Guest bool `json:"guest,omitempty"`
	// Dir is where it is mounted. Home is the dataset's own mountpoint, and Inside the mounted directory below that.
	Dir    string `json:"dir"`
	Home   string `json:"home"`
	Inside string `json:"inside"`
	// Over is the source of a mount that was at Dir before it.
	Over string `json:"over,omitempty"`
	// Options are as in /etc/fstab, such as "rbind,ro,nosuid".
	Options string `json:"options,omitempty"`
	// InFstab means that it ends with its line there. Seen means that it has been mounted.
	InFstab bool `json:"in_fstab,omitempty"`
	Seen    bool `json:"seen,omitempty"`
	// InReplica means that Dir is among the files of a replica. It is not sealed, since the seal would be copied.
	InReplica bool `json:"in_replica,omitempty"`
	// OnHome means that Dir is another path to the dataset's own mountpoint, whose seal is not the bind mount's.
	OnHome bool `json:"on_home,omitempty"`
	// Lowered means that it is read-only only because its dataset was when it was mounted.
	Lowered bool `json:"lowered,omitempty"`
	// Away means that it is to be mounted again. Error says why that has failed.
	Away  bool   `json:"away,omitempty"`
	Error string `json:"error,omitempty"`
	// Boot is the one in which tarn has removed it. Awaits is the replica for whose unmount it did so, until its Rebind.
	Boot   string `json:"boot,omitempty"`
	Awaits string `json:"awaits,omitempty"`
}

// Source returns the path of the mounted directory.
func (b Bind) Source() string { return path.Join(b.Home, b.Inside) }

// of returns its dataset.
func (b Bind) of() Dataset {
	return Dataset{Name: b.Dataset, Home: b.Home, Replica: b.Replica, Guest: b.Guest}
}

// isSame reports whether two entries for one directory show the same files.
func (b Bind) isSame(other Bind) bool {
	return b.of().key() == other.of().key() && b.Inside == other.Inside
}

// isSealed reports whether its directory is to take no writes now.
func (b Bind) isSealed() bool { return b.Away && !b.InReplica && !b.OnHome }

// has reports whether it has an option.
func (b Bind) has(option string) bool { return slices.Contains(strings.Split(b.Options, ","), option) }

// isRecursive reports whether it shows the mounts below its source, too.
func (b Bind) isRecursive() bool { return b.has("rbind") }

// Event is the reason for a call of Keeper.Tend.
type Event string

const (
	// Routine only compares the wanted bind mounts with the mounts.
	Routine Event = "routine"
	// Unbind precedes the unmount of a replica. Its bind mounts are recorded, and unmounted unless they are in use.
	Unbind Event = "unbind"
	// Rebind follows the mount of a replica, or an unmount that was given up. Its wanted bind mounts return.
	Rebind Event = "rebind"
	// Forget follows the end of a replica on this host.
	Forget Event = "forget"
)

// within reports whether the path or dataset name inner is outer, or lies below it.
func within(inner, outer string) bool { return strings.HasPrefix(inner+"/", outer+"/") }
