package gossip

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"slices"
	"strconv"
	"time"

	"github.com/hashicorp/memberlist"
)

// Profile chooses memberlist's timing.
type Profile string

// The profiles.
const (
	ProfileLocal Profile = "local" // all members on one machine
	ProfileLAN   Profile = "lan"   // one site; the default
	ProfileWAN   Profile = "wan"   // several regions, or tunnels with a small MTU
	ProfileQuiet Profile = "quiet" // any network, with few wake-ups; the leader's probes find dead hosts
)

// tunnelPacket is a size in bytes that fits tunnels, encryption included.
const tunnelPacket = 1200

// keySize makes the ring's encryption AES-256.
const keySize = 32

// Config configures a Ring. Bind, Key, Label, Meta and Logger are required.
type Config struct {
	Bind      string   // IP:port to listen on, UDP and TCP; port 0 picks one
	Advertise string   // IP:port that others use; empty: by Locate, or as bound
	Key       []byte   // 32 bytes, the same in the whole cluster
	OtherKeys [][]byte // accepted too, while keys are rotated; see Keyring
	Label     string   // cluster id; packets of other clusters are ignored
	Profile   Profile
	Meta      Meta // Meta.HostID is the member's name, and never changes
	// AwaitsKey allows an empty Key. The ring then starts only after SetKeys.
	AwaitsKey bool
	// Locate returns the name or IP address at which others reach this member. May be nil.
	Locate func(context.Context) string
	// Peers returns the addresses (host:port) of members that should be in the ring. It is called at
	// startup and then every Rejoin, so that the halves of a ring find each other after a long
	// partition. It must not block. May be nil.
	Peers func() []string
	// Rejoin is the pause between attempts to join Peers. Default 30 s, but one second while this host
	// is alone in the ring.
	Rejoin time.Duration
	// Accept refuses a member by returning an error: an unregistered host, or one
	// at an address that is not its own. It runs under memberlist's locks and
	// must neither block nor call the Ring. May be nil.
	Accept func(Member) error
	// Refused is called for each rejected announcement, with Accept's error or ErrMeta. The
	// restrictions of Accept apply to it too. May be nil.
	Refused func(Member, error)
	// Notify receives membership changes on a goroutine of Run. Each call has at most one event per
	// member, with its newest state. It may call the Ring. May be nil.
	Notify func([]Event)
	// Admit is called for each incoming TCP connection. It returns the connection to use, which may be
	// a wrapper that tracks Close, or false to have it closed unread. If nil, all are admitted.
	Admit func(net.Conn) (net.Conn, bool)
	// Transport replaces the network in tests. Nil: UDP and TCP.
	Transport memberlist.Transport
	Logger    *slog.Logger
}

func (c Config) check() error {
	switch {
	case len(c.Key) != keySize && !(c.AwaitsKey && len(c.Key) == 0):
		return fmt.Errorf("gossip config: key of %d bytes, want %d", len(c.Key), keySize)
	case c.Label == "" || len(c.Label) > memberlist.LabelMaxSize:
		return fmt.Errorf("gossip config: label of %d bytes, want 1 to %d", len(c.Label), memberlist.LabelMaxSize)
	case c.Logger == nil:
		return errors.New("gossip config: Logger is required")
	case c.Rejoin < 0:
		return fmt.Errorf("gossip config: negative rejoin interval %s", c.Rejoin)
	}
	if _, err := c.memberlist(); err != nil {
		return err
	}
	_, err := c.Meta.encode()
	return err
}

// memberlist converts c to memberlist's configuration, without the delegates.
func (c Config) memberlist() (*memberlist.Config, error) {
	mc, err := c.Profile.memberlist()
	if err != nil {
		return nil, err
	}
	if mc.BindAddr, mc.BindPort, err = splitAddr(c.Bind); err != nil {
		return nil, fmt.Errorf("gossip config: bind: %w", err)
	}
	mc.AdvertisePort = mc.BindPort
	if c.Advertise != "" {
		if mc.AdvertiseAddr, mc.AdvertisePort, err = splitAddr(c.Advertise); err != nil {
			return nil, fmt.Errorf("gossip config: advertise: %w", err)
		}
	}
	mc.Name = c.Meta.HostID
	mc.Label = c.Label
	mc.Transport = c.Transport
	// Let a host that failed rejoin under another address after 30 s. By default it never could.
	mc.DeadNodeReclaimTime = 30 * time.Second
	mc.EnableCompression = false // saves nothing here, and has been an attack vector
	mc.TCPTimeout = min(mc.TCPTimeout, 5*time.Second)
	return mc, nil
}

// locate returns the IP address of Locate's answer. IPv4 comes first, as it does for most connections. Debian gives a
// machine's own name a loopback address. That yields "", with which memberlist chooses a private address.
func (c Config) locate(ctx context.Context) (string, error) {
	host := c.Locate(ctx)
	ips, err := net.DefaultResolver.LookupIP(ctx, "ip", host)
	if err != nil {
		return "", fmt.Errorf("find own gossip address: %w", err)
	}
	if net.ParseIP(host) == nil && host != "localhost" {
		ips = slices.DeleteFunc(ips, net.IP.IsLoopback)
	}
	if len(ips) == 0 {
		return "", nil
	}
	return ips[max(0, slices.IndexFunc(ips, func(ip net.IP) bool { return ip.To4() != nil }))].String(), nil
}

func (p Profile) memberlist() (*memberlist.Config, error) {
	switch p {
	case ProfileLocal:
		return memberlist.DefaultLocalConfig(), nil
	case ProfileLAN, "":
		mc := memberlist.DefaultLANConfig()
		mc.SuspicionMult = 5 // a pause must not make the whole ring suspect
		return mc, nil
	case ProfileWAN:
		mc := memberlist.DefaultWANConfig()
		mc.UDPBufferSize = tunnelPacket
		return mc, nil
	case ProfileQuiet:
		mc := memberlist.DefaultWANConfig()
		mc.UDPBufferSize, mc.GossipInterval, mc.ProbeTimeout = tunnelPacket, 2*time.Second, 500*time.Millisecond
		return mc, nil
	}
	return nil, fmt.Errorf("gossip config: unknown profile %q, want local, lan, wan or quiet", p)
}

func splitAddr(addr string) (string, int, error) {
	host, portText, err := net.SplitHostPort(addr)
	if err != nil {
		return "", 0, err
	}
	if _, err := netip.ParseAddr(host); err != nil {
		return "", 0, fmt.Errorf("%q is not an IP address", host)
	}
	port, err := strconv.ParseUint(portText, 10, 16)
	if err != nil {
		return "", 0, fmt.Errorf("port %q: %w", portText, err)
	}
	return host, int(port), nil
}
