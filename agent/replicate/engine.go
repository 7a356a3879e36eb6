package replicate

import (
	"context"
	"io"

	"tarn/agent/stream"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/zfs"
)

// Datasets is the part of the storage engine that manages filesystems.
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

// Mounter mounts and unmounts filesystems, and sets the owner and mode of their root directories.
type Mounter interface {
	Mount(ctx context.Context, name string) error
	Unmount(ctx context.Context, name string, force bool) error
	SetRoot(ctx context.Context, name string, want zfs.RootDir) error
}

// Snapshots is the part of the storage engine that manages snapshots.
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

// Bookmarks manages bookmarks, which serve as bases for incremental streams without keeping data.
type Bookmarks interface {
	Bookmark(ctx context.Context, snapshot, bookmark string) error
	DestroyBookmark(ctx context.Context, bookmark string) error
}

// Receiver receives ZFS streams.
type Receiver interface {
	Receive(ctx context.Context, req zfs.ReceiveRequest, stream io.Reader) error
	AbortReceive(ctx context.Context, dataset string) error
	DecodeToken(ctx context.Context, token string) (zfs.TokenInfo, error)
}

// KeyLoader loads the key of a dataset from a file or from zfs.OwnKeyLocation. A key that is already loaded is not an
// error. The error is zfs.ErrKey if the key is wrong.
type KeyLoader interface {
	LoadKey(ctx context.Context, dataset, file string) error
	// CheckKey verifies the key in file without loading it. It also works while a key is loaded.
	CheckKey(ctx context.Context, dataset, file string) error
	UnloadKey(ctx context.Context, dataset string) error
}

// Engine is the storage of one host. zfstest.Host specifies the behavior of every method.
type Engine interface {
	Datasets
	Properties
	Mounter
	Snapshots
	Holds
	Bookmarks
	Receiver
	KeyLoader
	stream.Digester
}

// Exporter makes a mountpoint reachable for clients.
type Exporter interface {
	// Apply enforces the complete rule set, replacing any earlier one. It returns the paths that
	// clients mount, and an error for each rule that cannot be applied.
	Apply(ctx context.Context, mountpoint string, want *tarnv1.Exports, readOnly bool) ([]*tarnv1.ReportedExport, []*tarnv1.RuleError, error)
	// Remove removes the export. When it returns nil, no client can reach the mountpoint.
	Remove(ctx context.Context, mountpoint string) error
	// Suspend is like Remove, but clients wait for the next Apply, if the server can make them.
	Suspend(ctx context.Context, mountpoint string) error
}

// Lease is the right to serve writes.
type Lease interface {
	// Held reports whether the host has the right for a replica and epoch at this moment.
	Held(shareID, replicaID string, epoch uint64) bool
	// Changed returns a channel that is closed when the result of Held may have changed. After that,
	// call Changed again for a new channel.
	Changed() <-chan struct{}
}

// Keys are this host's key files.
type Keys interface {
	// Path returns the name of a share's key file, which may be missing.
	Path(share string) string
	// Check returns an error if a share's key file cannot be used.
	Check(share string) error
	// CheckText is Check for a passphrase or a key in hex.
	CheckText(share string) error
	// Make creates a share's key file unless it exists. When Make returns nil, the file is durable.
	Make(share string) error
	// Give returns a share's key for the host of a copy. With onlyMade, it fails unless tarn has made that.
	Give(share string, onlyMade bool) ([]byte, error)
	// Receive is Make with a key that another host has given.
	Receive(share string, key []byte) error
}
