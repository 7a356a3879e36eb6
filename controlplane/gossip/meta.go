package gossip

import (
	"errors"
	"fmt"
	"math"

	"github.com/google/uuid"
	"github.com/hashicorp/memberlist"
	"google.golang.org/protobuf/proto"

	"tarn/internal/config"
	tarnv1 "tarn/proto/tarn/v1"
)

// Role distinguishes agents from control-plane nodes.
type Role uint8

// The roles in the ring.
const (
	RoleAgent   Role = 1
	RoleControl Role = 2
)

// Limits of Meta's strings, in bytes. They keep the encoded Meta within 512 bytes, above which
// memberlist panics.
const (
	MaxZone    = config.MaxZone
	MaxAddress = 90 // host:port
)

// metaVersion is the schema version that this program writes. Fields may be added under the same
// version, since readers skip unknown fields.
const metaVersion = 1

// ErrMeta is wrapped by every refusal of a Meta.
var ErrMeta = errors.New("unacceptable member metadata")

// Meta is the metadata that a member gossips about itself. Larger data goes to the control plane by
// RPC, at registration.
type Meta struct {
	Role          Role
	HostID        string // canonical UUID, equal to the member's name
	Zone          string // availability zone, up to MaxZone bytes
	APIAddress    string // control plane: host:port of the API, up to MaxAddress bytes
	Leads         uint64 // control plane: the term in which this node led last, 0 for none
	StreamAddress string // agent: host:port of the stream listener, up to MaxAddress bytes
	Capabilities  uint64 // hash of the host's capabilities, to signal a change
	Pools         uint32 // storage pools of an agent
	Leaving       bool   // set before a permanent departure, which memberlist's events do not distinguish from a failure
}

func (m Meta) check() error {
	id, err := uuid.Parse(m.HostID)
	switch {
	case m.Role != RoleAgent && m.Role != RoleControl:
		return fmt.Errorf("%w: unknown role %d", ErrMeta, m.Role)
	case err != nil || id.String() != m.HostID:
		return fmt.Errorf("%w: host id %q is not a canonical UUID", ErrMeta, m.HostID)
	case len(m.Zone) > MaxZone:
		return fmt.Errorf("%w: zone of %d bytes, at most %d", ErrMeta, len(m.Zone), MaxZone)
	case len(m.APIAddress) > MaxAddress || len(m.StreamAddress) > MaxAddress:
		return fmt.Errorf("%w: address of more than %d bytes", ErrMeta, MaxAddress)
	}
	return nil
}

// encode validates m and encodes it in at most memberlist.MetaMaxSize bytes.
func (m Meta) encode() ([]byte, error) {
	if err := m.check(); err != nil {
		return nil, err
	}
	host := uuid.MustParse(m.HostID) // checked above
	b, err := proto.Marshal(&tarnv1.GossipMeta{
		Version: metaVersion, Role: uint32(m.Role), HostId: host[:], AvailabilityZone: m.Zone, ApiAddress: m.APIAddress,
		StreamAddress: m.StreamAddress, Capabilities: m.Capabilities, Pools: m.Pools, Leaving: m.Leaving, Leads: m.Leads,
	})
	if err != nil {
		return nil, fmt.Errorf("%w: %w", ErrMeta, err)
	}
	if len(b) > memberlist.MetaMaxSize {
		return nil, fmt.Errorf("%w: %d bytes, at most %d", ErrMeta, len(b), memberlist.MetaMaxSize)
	}
	return b, nil
}

// decodeMeta parses and validates the output of encode, of this or a later version.
func decodeMeta(b []byte) (Meta, error) {
	if len(b) > memberlist.MetaMaxSize {
		return Meta{}, fmt.Errorf("%w: %d bytes, at most %d", ErrMeta, len(b), memberlist.MetaMaxSize)
	}
	var said tarnv1.GossipMeta
	if err := proto.Unmarshal(b, &said); err != nil {
		return Meta{}, fmt.Errorf("%w: %w", ErrMeta, err)
	}
	host, err := uuid.FromBytes(said.GetHostId())
	if err != nil || said.GetRole() > math.MaxUint8 {
		return Meta{}, fmt.Errorf("%w: host id of %d bytes, role %d", ErrMeta, len(said.GetHostId()), said.GetRole())
	}
	m := Meta{
		Role: Role(said.GetRole()), HostID: host.String(), Zone: said.GetAvailabilityZone(), APIAddress: said.GetApiAddress(),
		StreamAddress: said.GetStreamAddress(), Capabilities: said.GetCapabilities(), Pools: said.GetPools(), Leaving: said.GetLeaving(), Leads: said.GetLeads(),
	}
	return m, m.check()
}
