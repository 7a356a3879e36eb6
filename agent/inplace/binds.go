package inplace

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"tarn/internal/loop"
	"tarn/internal/mounts"
	"tarn/zfs"
)

// A dataset closes only when its bind mounts are gone, too. Root records them while they are there, so that a fence need
// not. While one is away its directory is sealed, and it is mounted again after its dataset.

const (
	bindsFile = "binds.json"
	// forgetAfter is how long a bind mount has to be missing beside its mounted dataset to count as removed by a person.
	forgetAfter = 4 * time.Second
	// unmountTime is how long after the last Unbind the dataset is expected to be unmounted.
	unmountTime = 20 * time.Second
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
}

// Source returns the path of the mounted directory.
func (b Bind) Source() string { return path.Join(b.Home, b.Inside) }

// key returns the key of its dataset in the result of mountsOfReplicas.
func (b Bind) key() string {
	if b.Guest {
		return b.Dataset
	}
	return b.Replica
}

// getsSeal reports whether its directory is sealed while it is away.
func (b Bind) getsSeal() bool { return !b.InReplica && !b.OnHome }

// has reports whether it has an option.
func (b Bind) has(option string) bool { return slices.Contains(strings.Split(b.Options, ","), option) }

// isRecursive reports whether it shows the mounts below its source, too.
func (b Bind) isRecursive() bool { return b.has("rbind") }

// BindEvent is the reason for a call of TendBinds.
type BindEvent string

const (
	// Routine only compares the record with the mounts.
	Routine BindEvent = "routine"
	// Unbind precedes the unmount of a replica, and unmounts its bind mounts that are not in use.
	Unbind BindEvent = "unbind"
	// Rebind follows the mount of a replica. Its missing bind mounts return, however they went.
	Rebind BindEvent = "rebind"
	// ForgetBinds follows the end of a replica on this host.
	ForgetBinds BindEvent = "forget"
)

// bindState is the part of a Store that belongs to TendBinds.
type bindState struct {
	turn    loop.Turn
	saved   map[string]Bind      // by directory; nil before the first call
	missing map[string]time.Time // since when, by directory
	leaving map[string]time.Time // the last Unbind, by replica
}

// TendBinds records, removes and restores the bind mounts of the host's replicas, and returns them. The event is about
// one replica.
func (s *Store) TendBinds(ctx context.Context, event BindEvent, replica string) ([]Bind, error) {
	if s == nil || s.cfg.NoPaths {
		return nil, nil
	}
	s.binds.turn.Lock()
	defer s.binds.turn.Unlock()
	file := filepath.Join(s.cfg.Dir, bindsFile)
	table, err := mounts.Current()
	if s.binds.saved == nil && err == nil {
		s.binds.saved, err = load[Bind](file)
	}
	if err != nil {
		return nil, err
	}
	t := tending{Store: s, event: event, replica: replica, all: maps.Clone(s.binds.saved), table: table, mounted: s.mountsOfReplicas(table)}
	if event == Rebind {
		t.forgetDestroyedGuests(ctx)
	}
	t.run(mounts.ReadFstab(cmp.Or(s.cfg.Fstab, mounts.FstabFile)))
	if !maps.Equal(t.all, s.binds.saved) {
		err = save(file, t.all)
	}
	s.binds.saved = t.all // a full disk must not keep the mounts from returning
	if event == Unbind {
		t.unmountHeld()
		t.mounted[replica].unmountOthers(t.table)
	}
	return sortedBinds(t.all), err
}

// sortedBinds returns outer directories before inner ones.
func sortedBinds(all map[string]Bind) []Bind {
	return slices.SortedFunc(maps.Values(all), func(a, b Bind) int { return strings.Compare(a.Dir, b.Dir) })
}

// SealBinds seals the directories of a replica's bind mounts, by the record in dir. It is for a fence, and changes no
// record.
func SealBinds(dir, replica string) error {
	all, err := load[Bind](filepath.Join(dir, bindsFile))
	for _, b := range all {
		if b.Replica == replica && b.getsSeal() {
			err = errors.Join(err, sealExisting(b.Dir))
		}
	}
	return err
}

// ReturnBinds mounts the bind mounts of the record in dir again, as far as their datasets are mounted, and ends the
// record. No Store may be open there.
func ReturnBinds(dir string) error {
	file := filepath.Join(dir, bindsFile)
	all, err := load[Bind](file)
	if len(all) == 0 {
		return err
	}
	for _, b := range sortedBinds(all) {
		table, unread := mounts.Read()
		own, _ := table.At(b.Home)
		if there, _ := table.At(b.Dir); zfs.DatasetOf(own) != "" && there.Device != own.Device {
			if failed := b.mount(table, own); !errors.Is(failed, errDirReused) && !errors.Is(failed, errDirGone) {
				unread = errors.Join(unread, failed)
			}
		}
		if err = errors.Join(err, unread); b.getsSeal() {
			unsealBind(b.Dir)
		}
	}
	return errors.Join(err, os.Remove(file))
}
