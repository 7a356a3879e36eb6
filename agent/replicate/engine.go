package replicate

import (
	"context"
	"io"

	tarnv1 "tarn/proto/tarn/v1"
	"tarn/zfs"
)

// Datasets is the storage's handling of filesystems.
type Datasets interface {
	Dataset(ctx context.Context, name string) (zfs.Dataset, error)
	Datasets(ctx context.Context, root string) ([]zfs.Dataset, error)
	Create(ctx context.Context, name string, props map[string]string, parents bool) error
	Destroy(ctx context.Context, name string) error
	Rename(ctx context.Context, from, to string) error
	Clone(ctx context.Context, snapshot, name string, props map[string]string) error
	Promote(ctx context.Context, name string) error
}

// Properties reads properties of a filesystem and changes local ones.
type Properties interface {
	Set(ctx context.Context, name string, props map[string]string) error
	Inherit(ctx context.Context, name, prop string) error
	Get(ctx context.Context, name string, props ...string) (map[string]zfs.Property, error)
	AllProperties(ctx context.Context, root string, below bool) (map[string]zfs.Properties, error)
}

// Mounter makes a filesystem reachable, or certain that it is not.
type Mounter interface {
	Mount(ctx context.Context, name string) error
	Unmount(ctx context.Context, name string, force bool) error
	SetRoot(ctx context.Context, name string, want zfs.RootDir) error
}

// Snapshots is the storage's handling of snapshots.
type Snapshots interface {
	Snapshot(ctx context.Context, names ...string) error
	RenameSnapshot(ctx context.Context, dataset, from, to string) error
	DestroySnapshots(ctx context.Context, dataset string, names ...string) error
	Versions(ctx context.Context, dataset string) ([]zfs.Version, error)
	VersionsBelow(ctx context.Context, root string) (map[string][]zfs.Version, error)
	Named(ctx context.Context, names ...string) ([]zfs.Version, error)
	Written(ctx context.Context, dataset string) (map[zfs.GUID]int64, error)
	Compare(ctx context.Context, previous, next zfs.Version) (zfs.Change, error)
}

// Holds keeps snapshots from being destroyed.
type Holds interface {
	Hold(ctx context.Context, tag string, snapshots ...string) error
	Release(ctx context.Context, tag string, snapshots ...string) error
	Holds(ctx context.Context, snapshot string) ([]zfs.Hold, error)
}

// Bookmarks are bases for increments that keep no data.
type Bookmarks interface {
	Bookmark(ctx context.Context, snapshot, bookmark string) error
	DestroyBookmark(ctx context.Context, bookmark string) error
}

// Receiver takes streams in.
type Receiver interface {
	Receive(ctx context.Context, req zfs.ReceiveRequest, stream io.Reader) error
	AbortReceive(ctx context.Context, dataset string) error
	DecodeToken(ctx context.Context, token string) (zfs.TokenInfo, error)
}

// KeyLoader gives the storage the key of a dataset: the 32 bytes in file. A key that is
// loaded already is no error. The error is zfs.ErrKey if the key does not fit.
type KeyLoader interface {
	LoadKey(ctx context.Context, dataset, file string) error
	// CheckKey tries the file, also while a key is loaded, and loads nothing.
	CheckKey(ctx context.Context, dataset, file string) error
}

// Engine is the storage of one host; every method as zfstest.Host describes it.
type Engine interface {
	Datasets
	Properties
	Mounter
	Snapshots
	Holds
	Bookmarks
	Receiver
	KeyLoader
}

// Exporter makes a mountpoint reachable for clients.
type Exporter interface {
	// Apply puts the whole rule set in force, in the place of an earlier one. It returns the
	// paths that clients mount, and an error for each rule that cannot be applied.
	Apply(ctx context.Context, mountpoint string, want *tarnv1.Exports, readOnly bool) ([]*tarnv1.ReportedExport, []*tarnv1.RuleError, error)
	// Remove takes the mountpoint away from all clients. None reaches it after nil.
	Remove(ctx context.Context, mountpoint string) error
}

// Lease is the right to serve writes.
type Lease interface {
	// Held reports whether the host has the right for a replica and epoch at this moment.
	Held(shareID, replicaID string, epoch uint64) bool
	// Changed returns a channel that closes when an answer of Held may have changed. Each
	// channel closes once.
	Changed() <-chan struct{}
}

// Keys are this host's key files.
type Keys interface {
	// Path returns the name of a share's key file, which may be missing.
	Path(share string) string
	// Check returns why a share's key file cannot be used, or nil.
	Check(share string) error
	// Make makes a share's key file unless there is one. After nil it survives a crash.
	Make(share string) error
}
