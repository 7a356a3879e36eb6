package zfstest

import (
	"context"
	"io"
	"iter"

	"tarn/zfs"
)

// Host is every method that an engine has. Consumers declare the few that they
// call; only the conformance suite needs the whole set. All methods are safe for
// concurrent use, classify their errors as *zfs.Error, and honour ctx.
type Host interface {
	Capabilities(ctx context.Context) (zfs.Capabilities, error)
	Pools(ctx context.Context) ([]zfs.PoolStatus, error)
	// Sync waits until all writes to a pool are counted in Dataset.Written.
	Sync(ctx context.Context, pool string) error

	// Create makes a filesystem. Missing parents are made with canmount=off when parents is set.
	// It is not mounted by Create unless canmount=on is among props.
	Create(ctx context.Context, name string, props map[string]string, parents bool) error
	// Dataset returns one filesystem. Datasets returns root and all below it, sorted by name.
	Dataset(ctx context.Context, name string) (zfs.Dataset, error)
	Datasets(ctx context.Context, root string) ([]zfs.Dataset, error)
	// Set sets local values and Inherit removes one. Get returns effective values and sources.
	Set(ctx context.Context, name string, props map[string]string) error
	Inherit(ctx context.Context, name, prop string) error
	Get(ctx context.Context, name string, props ...string) (map[string]zfs.Property, error)
	// AllProperties returns every property of root and, if below is set, of its descendants.
	AllProperties(ctx context.Context, root string, below bool) (map[string]zfs.Properties, error)
	// Destroy removes a filesystem without snapshots, children or clones of them. Never recursive.
	Destroy(ctx context.Context, name string) error
	// Rename moves a filesystem (children with it) inside its pool, parents must exist.
	Rename(ctx context.Context, from, to string) error

	// Snapshot takes all of names ("fs@snap", one pool, one per filesystem) at one
	// instant, or none.
	Snapshot(ctx context.Context, names ...string) error
	// RenameSnapshot renames a snapshot without changing its GUID.
	RenameSnapshot(ctx context.Context, dataset, from, to string) error
	// DestroySnapshots destroys snapshots of one filesystem. A held or cloned one fails the whole
	// call. Missing names are skipped; if all are missing, it returns ErrNotExist.
	DestroySnapshots(ctx context.Context, dataset string, names ...string) error
	// Versions lists snapshots and bookmarks of one filesystem by createtxg;
	// VersionsBelow does so for root and all below it in one go.
	Versions(ctx context.Context, dataset string) ([]zfs.Version, error)
	VersionsBelow(ctx context.Context, root string) (map[string][]zfs.Version, error)
	// Named returns snapshots by full name, with the zero Version for a missing one.
	Named(ctx context.Context, names ...string) ([]zfs.Version, error)
	// Written returns the bytes that each snapshot added to its predecessor. The map is empty if the
	// engine does not count them.
	Written(ctx context.Context, dataset string) (map[zfs.GUID]int64, error)
	// Compare reports how a snapshot differs from its direct predecessor.
	Compare(ctx context.Context, previous, next zfs.Version) (zfs.Change, error)

	// Hold and Release are idempotent.
	Hold(ctx context.Context, tag string, snapshots ...string) error
	Release(ctx context.Context, tag string, snapshots ...string) error
	Holds(ctx context.Context, snapshot string) ([]zfs.Hold, error)
	// Bookmark succeeds if the bookmark already exists with the same GUID, and returns ErrExists if it
	// has another.
	Bookmark(ctx context.Context, snapshot, bookmark string) error
	DestroyBookmark(ctx context.Context, bookmark string) error

	// LoadKey loads a dataset's key from a file, or from zfs.OwnKeyLocation. It is idempotent. It returns ErrKey for a
	// missing or wrong key, and ErrUnsupported if the engine has no encryption.
	LoadKey(ctx context.Context, name, file string) error
	// CheckKey tries a key file as LoadKey would, also while a key is loaded. It changes nothing.
	CheckKey(ctx context.Context, name, file string) error
	// UnloadKey unloads the key of a dataset that is not mounted. It is idempotent.
	UnloadKey(ctx context.Context, name string) error

	Clone(ctx context.Context, snapshot, name string, props map[string]string) error
	Promote(ctx context.Context, name string) error
	// Rollback resets the live data to snapshot, or returns ErrNotLatest if that is not the newest. It
	// never destroys a snapshot.
	Rollback(ctx context.Context, snapshot string) error

	// Mount and Unmount are idempotent. Unmount fails with ErrBusy while a process has a file or
	// directory of the filesystem open; force may overcome that. Once Unmount has returned nil, no
	// process can write to the filesystem.
	Mount(ctx context.Context, name string) error
	Unmount(ctx context.Context, name string, force bool) error
	// SetRoot sets the owner, group and mode of a mounted filesystem's root directory. If it returns
	// ErrNotMounted or ErrReadOnly, nothing has changed.
	SetRoot(ctx context.Context, name string, want zfs.RootDir) error

	// Estimate returns the size of the stream in bytes, or 0 if unknown.
	Estimate(ctx context.Context, req zfs.SendRequest) (int64, error)
	Send(ctx context.Context, req zfs.SendRequest) (zfs.Stream, error)
	// Receive reads one stream to its end. If it returns nil, the target snapshot exists durably.
	// Callers still verify its GUID.
	Receive(ctx context.Context, req zfs.ReceiveRequest, stream io.Reader) error
	// AbortReceive discards the state of an interrupted receive, or returns ErrNotResumable if there
	// is none.
	AbortReceive(ctx context.Context, dataset string) error
	DecodeToken(ctx context.Context, token string) (zfs.TokenInfo, error)

	// Digests reads a whole snapshot. Its copies, in the same engine, have the same digests.
	Digests(ctx context.Context, req zfs.DigestRequest) iter.Seq2[zfs.Digest, error]
	// Paths names the files of a mounted filesystem that have these Digest.Object.
	Paths(ctx context.Context, dataset string, objects []uint64) ([]string, error)
}
