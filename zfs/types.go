package zfs

import (
	"io"
	"os"
	"strconv"
	"syscall"
	"time"
)

// GUID is the identity of a dataset, snapshot or bookmark; the same on every
// pool that received the snapshot. Zero is "none".
type GUID uint64

// String returns the decimal form that zfs prints with -p.
func (g GUID) String() string { return strconv.FormatUint(uint64(g), 10) }

// Source is the origin of a property's value. Checks of tarn:* marks accept only SourceLocal, because
// a received or inherited value was set for another dataset.
type Source string

// The sources that zfs get prints.
const (
	SourceNone      Source = "-"
	SourceDefault   Source = "default"
	SourceLocal     Source = "local"
	SourceInherited Source = "inherited"
	SourceReceived  Source = "received"
	// SourceTemporary values are those of a mount's options, which hide the property's own.
	SourceTemporary Source = "temporary"
)

// Property is one value with its source.
type Property struct {
	Value  string
	Source Source
}

// Native property names that both engines implement. User properties have a
// colon in their name, lower case, at most 256 bytes; values at most 8 KiB.
const (
	PropQuota          = "quota"    // bytes, "none" or "0" for no limit
	PropRefQuota       = "refquota" // like quota, but snapshots do not count
	PropReservation    = "reservation"
	PropRefReservation = "refreservation"
	PropReadOnly       = "readonly"   // on or off
	PropCanMount       = "canmount"   // on, off or noauto
	PropMountpoint     = "mountpoint" // absolute path, or none
	PropATime          = "atime"      // on or off; dirzfs never keeps access times
	PropRecordSize     = "recordsize"
	PropOverlay        = "overlay" // off: not mounted over a directory that has files; OpenZFS
	PropZoned          = "zoned"   // on: mounted by a container, not by this host

	// PropVolMode is none for a volume without a device. Properties that include it are taken to be for a volume, and
	// those among them that only filesystems have are left out.
	PropVolMode = "volmode"

	PropEncryption  = "encryption"  // a cipher, on or off; at creation only
	PropKeyFormat   = "keyformat"   // raw: 32 bytes
	PropKeyLocation = "keylocation" // file:///path

	propSnapshotsChanged = "snapshots_changed" // OpenZFS 2.2
	propObjset           = "objsetid"          // OpenZFS 0.8
)

// Dataset is a filesystem or a volume as zfs get shows it at one moment. Sizes are bytes.
type Dataset struct {
	Name       string
	Volume     bool
	GUID       GUID
	CreateTXG  uint64
	Mounted    bool
	Mountpoint string // current or future mount directory; "" for none and legacy
	CanMount   string // on, off or noauto
	// Bars lists the properties (PropOverlay, PropZoned) whose values can prevent a mount.
	Bars       []string
	ReadOnly   bool
	Origin     string // snapshot this is a clone of, "" if none
	Used       int64
	Referenced int64
	Available  int64
	Quota      int64 // 0 for none
	RefQuota   int64 // like Quota, but snapshots do not count; 0 for none
	// RefReservation is the space that is set aside for its own data. A thick volume has one.
	RefReservation int64
	// UnusedRefReservation is the part of Used that is only set aside.
	UnusedRefReservation int64
	// Reservation is like RefReservation, but snapshots and the datasets below count. Only the parent's Used includes it.
	Reservation int64
	// SnapshotsUsed is the part of Used that destroying all snapshots would free.
	SnapshotsUsed int64
	// Written is the number of bytes changed since the newest snapshot. 0 means that the live data
	// equal it, and -1 that this version does not report it. Real ZFS counts only committed
	// transaction groups, so the writes of the last 5 s (more on a busy pool) appear only after Sync.
	Written int64
	// SnapshotsChanged is when a snapshot was last taken or destroyed, in whole seconds of the host's
	// wall clock. It is zero if unknown, as before OpenZFS 2.2. Renaming a snapshot does not update
	// it.
	SnapshotsChanged time.Time
	// Newest is the name of the newest snapshot, after the @; "" if there is none, on zfs-fuse, and
	// without Config.UserProperties, since zfs get all omits it.
	Newest string
	// Encrypted datasets are sent raw, and can be mounted only if KeyLoaded is true.
	Encrypted bool
	KeyLoaded bool
	// KeyLocation and KeyFormat are those properties, or "" for none. Only an encryption root has a KeyLocation.
	KeyLocation, KeyFormat string
	// EncryptionRoot is the dataset that owns the key: this one or an ancestor. It is "" if the
	// dataset is not encrypted.
	EncryptionRoot string
	// ResumeToken is set while a resumable receive is half done.
	ResumeToken string
	// User holds the user properties (names with a colon).
	User map[string]Property

	// objset is the property objsetid, or 0. mountFlags has flagIfOff for each such property that is off.
	objset     uint64
	mountFlags uintptr
}

// Local returns the value of a user property that is set on the dataset itself, or "".
func (d Dataset) Local(name string) string {
	if p := d.User[name]; p.Source == SourceLocal {
		return p.Value
	}
	return ""
}

// VersionKind distinguishes snapshots from bookmarks.
type VersionKind int

// Kinds of Version. At equal CreateTXG a bookmark sorts before its snapshot.
const (
	KindBookmark VersionKind = iota
	KindSnapshot
)

// Version is a snapshot or a bookmark.
type Version struct {
	Kind      VersionKind
	Dataset   string
	Name      string // after the @ or #
	GUID      GUID
	CreateTXG uint64
	Creation  time.Time // by the clock of the host that took it; for display
	UserRefs  int       // holds on it; 0 for bookmarks
	// Owner is the value of PropOwner that a snapshot inherits. ZFS reads it together with the GUID, so it tells whose
	// snapshot this is even if the dataset is renamed meanwhile. It is "" without one, and with other engines than ZFS.
	Owner string
}

// PropOwner is the user property that Version.Owner reports.
const PropOwner = "tarn:replica"

// FullName returns dataset@name or dataset#name.
func (v Version) FullName() string {
	if v.Kind == KindBookmark {
		return v.Dataset + "#" + v.Name
	}
	return v.Dataset + "@" + v.Name
}

// Hold is a user reference that keeps a snapshot from being destroyed.
type Hold struct {
	Snapshot string // dataset@name
	Tag      string
	Created  time.Time
}

// PoolStatus is the state of a pool. Sizes are bytes.
type PoolStatus struct {
	Name   string
	GUID   GUID
	Health string // ONLINE, DEGRADED, SUSPENDED, ...
	// Size and Free are usable space, without parity. Reserved space is not free.
	Size int64
	Free int64
	// Reservations are sorted, largest first, and must not be modified. They may be minutes old.
	Reservations []Reservation
}

// SendRequest asks for a stream. Either ResumeToken alone is set, or To and perhaps From.
type SendRequest struct {
	// Dataset to send from.
	Dataset string
	// To is the name after the @ of the snapshot to send.
	To string
	// From is "@name" or "#name" of the incremental base in the same dataset;
	// "" sends everything.
	From string
	// Flags of the stream, as negotiated for the replica. Not with ResumeToken.
	Flags StreamFlags
	// ResumeToken resumes an interrupted receive. It encodes From, To and Flags.
	ResumeToken string
}

// Stream is a running send. Read it to the end, then Close, which waits for the
// engine to finish and returns the sender's own error, if any: it is more
// informative than the receiver's. Close before the end cancels the send.
type Stream interface {
	io.ReadCloser
}

// Filer is a reader backed by a file descriptor, such as the pipe of a Stream from Host. A consumer
// may splice from the descriptor instead of calling Read, but must not do both at once, and must not
// close it.
type Filer interface {
	File() *os.File
}

// Descriptor is a socket or a pipe.
type Descriptor interface {
	io.Reader
	syscall.Conn
}

// Inlet is the pipe into zfs receive.
type Inlet interface {
	io.Writer
	// Take moves at most limit bytes from src into the pipe, with splice(2) where that pays. It returns io.EOF at the end of
	// src. arm is as in Splice.
	Take(src Descriptor, limit int, arm func()) (int, error)
}

// ReceiveRequest says where a stream goes.
type ReceiveRequest struct {
	// Target is the dataset@snapshot to create. A full stream creates the dataset, which must not
	// exist. The receive is never forced: a dataset that does not match the stream's base causes
	// ErrDiverged or ErrModified, and is not rolled back.
	Target string
	// Expect, if not 0, is the GUID of the snapshot that the stream must contain. Any other stream is
	// refused before anything is received.
	Expect GUID
	// Raw says whether the stream must be raw; a stream of the other kind is refused. The two kinds
	// cannot be mixed in one history, and an encrypted share must not receive plaintext.
	Raw bool
	// Volumes admits the stream of a volume. That arrives read-only and without a device.
	Volumes bool
	// Have is a fresh listing of the target's versions, for engines with Capabilities.ReceiveChecks.
	// If it is nil, Receive lists them while the sender waits.
	Have []Version
	// Blocks is what the target's earlier streams have shown. Learned is called when this one shows more, before ZFS gets the
	// record that does, and perhaps from another goroutine. Its error ends the receive. Both are optional.
	Blocks  Blocks
	Learned func(Blocks) error
	// Resumable keeps the data of an interrupted stream and leaves a resume token.
	Resumable bool
	// Properties are set on the dataset that a full stream creates. A receive never mounts a dataset;
	// one that is already mounted stays mounted and shows the new data.
	Properties map[string]string
}

// TokenInfo is the content of a resume token. Tokens come from the other host:
// check ToName and ToGUID before sending from one.
type TokenInfo struct {
	FromGUID GUID // 0 for a full stream
	ToGUID   GUID
	ToName   string
	Bytes    int64 // already received
	Flags    StreamFlags
}

// Capabilities are the features of the engine on this host. The agent advertises them.
type Capabilities struct {
	Engine        string // "openzfs", "zfs-fuse" or "dirzfs"
	Version       string
	Resume        bool // resumable receive and tokens
	Bookmarks     bool
	Written       bool // Dataset.Written is measured
	MultiSnapshot bool // one atomic Snapshot call over many datasets
	HoldsListed   bool // Holds is supported
	Clones        bool
	// ReceiveChecks is true if zfs receive does not verify that an increment matches its target, so
	// that Receive must.
	ReceiveChecks bool
	// RenameUnmountsClones: Rename fails while a clone of one of the dataset's snapshots is in use.
	RenameUnmountsClones bool
	// ReceiveProperties is true if ReceiveRequest.Properties apply from the start of the receive.
	// Otherwise they are set after the full stream has arrived.
	ReceiveProperties bool
	Compressed        bool // -c
	LargeBlocks       bool // -L
	EmbeddedData      bool // -e
	Raw               bool // -w, and the pools support encryption
	DecryptingSends   bool // an encrypted dataset can be sent without -w safely (2.2.8, 2.3.3)
	Encryption        bool // encryption is usable: raw streams can be sent back safely (2.2)
}
