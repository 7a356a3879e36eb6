// Package datasethome knows where the dataset of a replica lives: below the agent's base under the replica's id, in
// place under a readable name, or in place as part of a tree. It adopts datasets and gives them back, for the
// agent and for a host that leaves tarn.
package datasethome

import (
	"context"
	"errors"
	"fmt"

	"tarn/agent/inplace"
	"tarn/zfs"
)

// Home is the place of one replica's dataset. Each method is idempotent, and may be interrupted.
type Home interface {
	// Claim asks root for the dataset's name and for a mountpoint, which may be "". nested means that the
	// mountpoint may lie in another dataset of the tree. The error is a inplace.Refusal if either is taken.
	Claim(ctx context.Context, dir string, nested bool) error
	// Release ends the claim.
	Release(ctx context.Context) error
	// Verify returns ErrReplaced if another dataset has the replica's name now.
	Verify(ctx context.Context) error
	// NewProperties returns the properties that a new dataset needs here, besides the marks of its role.
	NewProperties() map[string]string
	// Install moves a received dataset here.
	Install(ctx context.Context, from string) error

	// Mount and Unmount take the dataset's present name, which differs while it is adopted or given back.
	Mount(ctx context.Context, name string) error
	Unmount(ctx context.Context, name string, force bool) error
	// Replay mounts and unmounts the dataset, so that ZFS reads its intent log.
	Replay(ctx context.Context) error
	// Leave tries to unmount the dataset at once with the rest of its tree. Unmount must follow.
	Leave(ctx context.Context)
	// AwaitMounts returns ErrWaits while other datasets of the tree are not mounted.
	AwaitMounts(ctx context.Context) error

	// PutAside renames the dataset. Succeed gives its successor the children that went with it.
	PutAside(ctx context.Context, to string) error
	Succeed(ctx context.Context, aside string) error
	// CarryProperties moves to the successor the local properties that are not replicated, such as dedup.
	CarryProperties(ctx context.Context, aside string) error

	// Adopt makes d, whose Original is recorded, the replica's dataset with the given marks.
	Adopt(ctx context.Context, d zfs.Dataset, marks map[string]string, active bool) error
	// GiveBack gives d a name and its Original properties, and returns it as it is then. The caller mounts it
	// if it WasMounted, and calls Unmark last.
	GiveBack(ctx context.Context, d zfs.Dataset, name string) (zfs.Dataset, error)
}

// Engine is the part of the storage that a Home uses.
type Engine interface {
	Getter
	Dataset(ctx context.Context, name string) (zfs.Dataset, error)
	Create(ctx context.Context, name string, props map[string]string, parents bool) error
	Rename(ctx context.Context, from, to string) error
	Set(ctx context.Context, name string, props map[string]string) error
	Inherit(ctx context.Context, name, prop string) error
	AllProperties(ctx context.Context, root string, below bool) (map[string]zfs.Properties, error)
	Mount(ctx context.Context, name string) error
	Unmount(ctx context.Context, name string, force bool) error
	Datasets(ctx context.Context, root string) ([]zfs.Dataset, error)
	Versions(ctx context.Context, dataset string) ([]zfs.Version, error)
	Holds(ctx context.Context, snapshot string) ([]zfs.Hold, error)
	Release(ctx context.Context, tag string, snapshots ...string) error
	DestroyBookmark(ctx context.Context, bookmark string) error
	AbortReceive(ctx context.Context, dataset string) error
}

// Places grants replicas in place their names and paths; see inplace.Store.
type Places interface {
	Check(ctx context.Context, p inplace.Place) error
	Claim(ctx context.Context, p inplace.Place) error
	Release(ctx context.Context, replica string) error
	Do(ctx context.Context, op inplace.Op, p inplace.Place) error
}

// Config describes a Home.
type Config struct {
	Engine Engine
	Places Places
	// Base is POOL/BASE. Dataset is the name of a replica in place, and Tree the id of its group; both may be "".
	Base, Replica, Dataset, Tree string
	// Kind is set for the source or the copy of a backup.
	Kind inplace.Kind
	// Unprivileged means that the agent uses the root helper.
	Unprivileged bool
	// NoPaths means that datasets have no mountpoint, setuid, devices or sharenfs to set.
	NoPaths bool
	// BeforeRename prepares a rename of the dataset. Its context ends after the rename. Optional.
	BeforeRename func(ctx context.Context) error
}

var (
	// ErrWaits marks the failure of an action that waits for another dataset of the tree.
	ErrWaits = errors.New("other datasets of the group come first")
	// ErrReplaced stops work on a dataset that has only the name of the replica's.
	ErrReplaced = fmt.Errorf("another dataset has the replica's name now: %w", zfs.ErrNotExist)
)

// Of returns the Home that c describes.
func Of(c Config) Home {
	switch {
	case c.Kind == inplace.Source:
		return source{inPlace{belowBase{c}}}
	case c.Kind == inplace.Inert:
		return inert{byName(c), c}
	}
	return byName(c)
}

func byName(c Config) Home {
	switch {
	case c.Dataset == "":
		return belowBase{c}
	case c.Tree == "":
		return inPlace{belowBase{c}}
	}
	return inTree{inPlace{belowBase{c}}}
}

// Values of properties.
const (
	on     = "on"
	off    = "off"
	noauto = "noauto"
	none   = "none"
)
