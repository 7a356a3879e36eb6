package mirror

import (
	"context"
	"net"
	"net/url"

	tarnv1 "tarn/proto/tarn/v1"
)

// Engine mirrors the writes of shares synchronously between bricks, and serves the shares to clients.
// It needs root's rights. A replica is named by the mountpoint of its dataset. It is safe for
// concurrent use.
type Engine interface {
	// Check returns an error, with its remedy, unless the engine can run on this host.
	Check(ctx context.Context) error

	// Apply makes a the wanted state of a replica, and returns its present state without waiting for
	// the change. The caller repeats the call to follow the progress, and to pass on the end of the
	// lease in Exports.lease_end.
	//
	// The engine reads the assignment's ids, share_name, mirror, established, suspended, exports and
	// root. Of the report it sets mirror, ready (the brick's directory exists), writable, exports,
	// rule_errors, applied_access_revision, applied_root_revision and error.
	Apply(ctx context.Context, mountpoint string, a *tarnv1.Assignment) (*tarnv1.ReplicaReport, error)

	// Remove ends the service address and all processes of a replica, also those that an earlier
	// process has left. It keeps the data. An unknown mountpoint is no error.
	Remove(ctx context.Context, mountpoint string) error

	// Connect opens a connection to a replica's brick, for the engine of another host.
	Connect(ctx context.Context, mountpoint string, purpose Purpose) (net.Conn, error)
}

// Purpose is the use of a connection to a brick.
type Purpose string

// The purposes. In a request of the relay, each is a parameter with the value true.
const (
	ForClients Purpose = "clients"
	ForHealer  Purpose = "healer"
	// ForBacklog reaches the brick's host, which records and tells whether another brick is outdated.
	ForBacklog Purpose = "backlog"
)

func purposeOf(query url.Values) Purpose {
	for _, p := range []Purpose{ForHealer, ForBacklog} {
		if query.Get(string(p)) == "true" {
			return p
		}
	}
	return ForClients
}

// Dialer opens a connection from the engine of the local replica from to the brick of the replica to
// on another host. It fails unless that brick runs. The connection fails within Timeout when the
// other host is lost. purpose is passed on to Engine.Connect.
type Dialer func(ctx context.Context, from, to string, purpose Purpose) (net.Conn, error)

// Slot returns the index and the state of a replica's slot; -1 if it has none.
func Slot(m *tarnv1.Mirror, replicaID string) (int, tarnv1.SlotState) {
	for i, s := range m.GetSlots() {
		if s.GetReplicaId() == replicaID {
			return i, s.GetState()
		}
	}
	return -1, tarnv1.SlotState_SLOT_STATE_UNSPECIFIED
}
