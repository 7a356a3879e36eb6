package gate

import (
	"cmp"
	"crypto/x509"
	"net/netip"
	"strings"
	"time"
	"unicode"

	"google.golang.org/protobuf/reflect/protoreflect"

	"tarn/controlplane/identity"
	"tarn/controlplane/policy"
	"tarn/internal/compared"
	"tarn/internal/protostrings"
	tarnv1 "tarn/proto/tarn/v1"
)

const (
	longestPoll  = 60 * time.Second
	shortestLife = time.Minute
	longestLife  = 24 * time.Hour
	// longestUserLife is the maximum lifetime of a user's token.
	longestUserLife = 365 * 24 * time.Hour
	maxCSR          = 16 << 10
	// maxLifeToken bounds RenewLeaseRequest.echo in bytes. It leaves room for longer tokens in a later
	// release.
	maxLifeToken = 256
)

// addAgentRules adds the rules for the requests of agents.
func addAgentRules(r rules) {
	on(r, (*checker).registration)
	on(r, func(c *checker, m *tarnv1.AssignmentsRequest) {
		c.id("host_id", m.GetHostId())
		c.span("max_wait", m.GetMaxWait(), 0, longestPoll)
	})
	on(r, func(c *checker, m *tarnv1.AwaitInquiryRequest) {
		c.id("host_id", m.GetHostId())
		c.span("max_wait", m.GetMaxWait(), 0, longestPoll)
	})
	on(r, func(c *checker, m *tarnv1.ReportRequest) {
		c.id("host_id", m.GetHostId())
		c.required("session_id", m.GetSessionId())
		for _, replica := range m.GetReplicas() {
			c.id("replicas.replica_id", replica.GetReplicaId())
			if !isPlace(replica.GetMovedTo()) {
				c.fail("replicas.moved_to", "is not a dataset with a clean absolute path")
			}
			c.survey(replica.GetTree())
		}
	})
	on(r, func(c *checker, m *tarnv1.LeaveRequest) { c.id("host_id", m.GetHostId()) })
	on(r, func(c *checker, m *tarnv1.RenewLeaseRequest) {
		c.id("host_id", m.GetHostId())
		c.required("session_id", m.GetSessionId())
		if n := len(m.GetEcho()); n > maxLifeToken {
			c.fail("echo", "has %d bytes, up to %d are allowed", n, maxLifeToken)
		}
		if len(m.GetRevision()) > 0 && len(m.GetShares()) > 0 {
			c.fail("revision", "takes the place of shares")
		}
		for _, s := range m.GetShares() {
			c.id("shares.share_id", s.GetShareId())
			c.id("shares.replica_id", s.GetReplicaId())
		}
	})
}

func isPlace(to *tarnv1.Place) bool {
	return len(to.GetDataset()) <= maxName && !strings.ContainsFunc(to.GetDataset(), unicode.IsControl) && (to.GetPath() == "" || isMountpoint(to.GetPath()))
}

// mendReport makes the texts of a report fit the rules. Many come from ZFS, and none may cost a host its whole
// report. A name or path that would enter the state is left out instead of changed.
func (r rules) mendReport(m *tarnv1.ReportRequest) {
	for _, replica := range m.GetReplicas() {
		if !isPlace(replica.GetMovedTo()) {
			replica.MovedTo = nil
		}
		if c := replica.GetComparison(); len(c.GetObjects()) > compared.MaxObjects {
			c.Objects = c.GetObjects()[:compared.MaxObjects]
		}
		c := &checker{rules: r}
		if c.survey(replica.GetTree()); len(c.violations) > 0 {
			replica.Tree = nil
		}
	}
	protostrings.Mend(m, func(field protoreflect.FieldDescriptor, text string) string {
		if strings.HasSuffix(string(field.Name()), "_id") {
			return text
		}
		text = strings.Map(func(c rune) rune {
			if unicode.IsControl(c) {
				return ' '
			}
			return c
		}, text)
		if limit := cmp.Or(r.long[field.Name()], maxName); len(text) > limit {
			return strings.ToValidUTF8(text[:limit/2-len("…")]+"…"+text[len(text)-limit/2:], "") // the advice is at the end
		}
		return text
	})
}

func (c *checker) registration(m *tarnv1.RegisterRequest) {
	h := m.GetHost()
	c.id("host.id", h.GetId())
	c.hostName("host.name", h.GetName())
	c.hostName("host.backend", h.GetBackend())
	c.name("host.availability_zone", h.GetAvailabilityZone())
	if !h.GetOffsite() {
		c.address("host.address", h.GetAddress())
	}
	if h.GetGossipAddress() != "" {
		c.addrPort("host.gossip_address", h.GetGossipAddress())
	}
	c.required("host.session_id", h.GetSessionId())
	if len(h.GetPools()) == 0 {
		c.fail("host.pools", "is required")
	}
	seen := map[string]bool{}
	for _, p := range h.GetPools() {
		c.pool(p)
		if seen[p.GetName()] {
			c.fail("host.pools.name", "%q appears twice", p.GetName())
		}
		seen[p.GetName()] = true
	}
}

// addrPort checks IP:port.
func (c *checker) addrPort(field, v string) {
	if at, err := netip.ParseAddrPort(v); err != nil || at.Addr().IsUnspecified() || at.Port() == 0 {
		c.fail(field, "is %q, IP:port is needed", v)
	}
}

func (c *checker) pool(p *tarnv1.Pool) {
	c.hostName("host.pools.name", p.GetName())
	if p.GetAvailabilityZone() != "" {
		c.name("host.pools.availability_zone", p.GetAvailabilityZone())
	}
	if p.GetReservedPercentage() < 0 || p.GetReservedPercentage() > 100 {
		c.fail("host.pools.reserved_percentage", "is %d, 0 to 100 are allowed", p.GetReservedPercentage())
	}
	if !(p.GetTotalCapacityGib() >= 0) || !(p.GetFreeCapacityGib() >= 0) {
		c.fail("host.pools.total_capacity_gib", "and free_capacity_gib are not negative")
	}
	if r := p.GetMaxOverSubscriptionRatio(); r != 0 && !(r >= 1) {
		c.fail("host.pools.max_over_subscription_ratio", "is %g, 1 or more is allowed", r)
	}
}

// hostName checks one part of host@backend#pool. It must not contain the separators.
func (c *checker) hostName(field, v string) {
	if !c.required(field, v) {
		return
	}
	for _, r := range v {
		letter := r >= 'a' && r <= 'z' || r >= 'A' && r <= 'Z' || r >= '0' && r <= '9'
		if !letter && r != '.' && r != '-' && r != '_' {
			c.fail(field, "contains %q: letters, digits, dot, hyphen and underscore are allowed", r)
			return
		}
	}
}

// addOperatorRules adds the rules for requests about hosts, Raft membership, users and joining.
func addOperatorRules(r rules) {
	on(r, func(c *checker, m *tarnv1.ListHostsRequest) { c.page(m.GetLimit(), m.GetPageToken()) })
	on(r, func(c *checker, m *tarnv1.DisableHostRequest) {
		c.name("id", m.GetId())
		c.required("reason", m.GetReason())
	})
	on(r, func(c *checker, m *tarnv1.PreviewFailoverRequest) { c.hostOrZone("id", m.GetId(), m.GetZone()) })
	on(r, func(*checker, *tarnv1.ListZonesRequest) {})
	on(r, func(c *checker, m *tarnv1.ListPoolsRequest) { c.page(m.GetLimit(), m.GetPageToken()) })
	on(r, func(*checker, *tarnv1.ListAvailabilityZonesRequest) {})
	on(r, func(*checker, *tarnv1.GetStatusRequest) {})
	on(r, func(*checker, *tarnv1.ListRaftServersRequest) {})
	on(r, func(c *checker, m *tarnv1.AddRaftServerRequest) {
		c.id("id", m.GetId())
		c.address("address", m.GetAddress())
	})
	on(r, func(c *checker, m *tarnv1.RemoveRaftServerRequest) { c.id("id", m.GetId()) })
	on(r, (*checker).getNode)
	on(r, (*checker).takeOver)
	on(r, (*checker).joinToken)
	on(r, (*checker).newUser)
	on(r, func(c *checker, m *tarnv1.RenewUserRequest) {
		c.name("user", m.GetUser())
		c.span("overlap", m.GetOverlap(), 0, longestUserLife)
		c.span("ttl", m.GetTtl(), shortestLife, longestUserLife)
	})
	on(r, func(*checker, *tarnv1.ListJoinTokensRequest) {})
	on(r, func(*checker, *tarnv1.GetCurrentUserRequest) {})
	on(r, func(*checker, *tarnv1.GetPermissionsRequest) {})
	on(r, func(c *checker, m *tarnv1.TestPolicyRequest) {
		c.name("who", m.GetWho())
		c.name("action", m.GetAction())
		if _, err := policy.Parse([]byte(m.GetPolicy()), Actions()); err != nil {
			c.fail("policy", "%v", err)
		}
	})
	on(r, func(c *checker, m *tarnv1.ListUsersRequest) { c.page(m.GetLimit(), m.GetPageToken()) })
	on(r, func(c *checker, m *tarnv1.RevokeUserRequest) {
		c.required("user", m.GetUser())
		c.required("reason", m.GetReason())
	})
	on(r, func(c *checker, m *tarnv1.ReadBackupRequest) {
		c.optionalID("id", m.GetId())
		if m.GetId() == "" && m.GetPiece() != 0 {
			c.fail("piece", "is %d, a new copy begins with 0", m.GetPiece())
		}
	})
	on(r, func(c *checker, m *tarnv1.ListAuditRecordsRequest) {
		if m.GetLimit() < 0 || m.GetLimit() > MaxPage {
			c.fail("limit", "is %d, 0 to %d are allowed", m.GetLimit(), MaxPage)
		}
	})
	on(r, func(c *checker, m *tarnv1.HelloRequest) {
		c.id("id", m.GetId())
		c.address("address", m.GetAddress())
	})
	on(r, func(*checker, *tarnv1.GetGossipKeysRequest) {})
	on(r, func(*checker, *tarnv1.RotateGossipKeyRequest) {})
	on(r, func(c *checker, m *tarnv1.ExchangeGossipRequest) { c.id("id", m.GetId()) })
	on(r, func(c *checker, m *tarnv1.ExchangeDiscardedLogsRequest) {
		for _, id := range m.GetRecordedIds() {
			c.id("recorded_ids", id)
		}
	})
	on(r, func(c *checker, m *tarnv1.JoinRequest) {
		c.required("token", m.GetToken())
		c.id("node_id", m.GetNodeId())
		c.csr(m.GetCsr())
	})
	on(r, func(c *checker, m *tarnv1.RenewEndedRequest) { c.csr(m.GetCsr()) })
	on(r, func(c *checker, m *tarnv1.RenewRequest) { c.csr(m.GetCsr()) })
}

func (c *checker) csr(der []byte) {
	if n := len(der); n == 0 || n > maxCSR {
		c.fail("csr", "has %d bytes, 1 to %d are allowed", n, maxCSR)
		return
	}
	// Check the request before a join token is spent on it, so that the caller can try again.
	request, err := x509.ParseCertificateRequest(der)
	if err != nil || request.CheckSignature() != nil {
		c.fail("csr", "is not a certificate request in DER that signs itself")
	}
}

func (c *checker) joinToken(m *tarnv1.CreateJoinTokenRequest) {
	c.span("ttl", m.GetTtl(), shortestLife, longestLife)
	switch identity.Role(m.GetRole()) {
	case identity.RoleClient:
		if !validProject(m.GetProjectId()) {
			c.fail("project_id", "is 1 to 255 bytes of printable text")
		}
		if p := m.GetProjectRole(); p != identity.ProjectMember && p != identity.ProjectReader {
			c.fail("project_role", "is %q, member and reader are allowed", p)
		}
		if m.GetNodeId() != "" {
			c.fail("node_id", "is for agents and control nodes")
		}
	case identity.RoleAgent, identity.RoleControl, identity.RoleOffsite:
		if m.GetProjectId()+m.GetProjectRole() != "" {
			c.fail("project_id", "and project_role are for clients")
		}
	default:
		c.fail("role", "is %q, agent, offsite, control and client are allowed", m.GetRole())
	}
}

func (c *checker) newUser(m *tarnv1.CreateUserRequest) {
	c.optionalID("id", m.GetId())
	c.hostName("name", m.GetName())
	if IsUUID(m.GetName()) {
		c.fail("name", "must not look like an id")
	}
	c.span("ttl", m.GetTtl(), shortestLife, longestUserLife)
	switch m.GetRole() {
	case policy.RoleOperator:
		if m.GetProjectId() != "" {
			c.fail("project_id", "is for readers and members")
		}
	case policy.RoleReader, policy.RoleMember:
		if !validProject(m.GetProjectId()) {
			c.fail("project_id", "is 1 to 255 bytes of printable text")
		}
	default:
		c.fail("role", "is %q, reader, member and operator are allowed", m.GetRole())
	}
}

func (c *checker) getNode(m *tarnv1.GetNodeRequest) {
	if len(m.GetReachIds()) > 2 {
		c.fail("reach_ids", "has %d ids, at most 2 are allowed", len(m.GetReachIds()))
		return
	}
	for _, id := range m.GetReachIds() {
		c.id("reach_ids", id)
	}
}

func (c *checker) takeOver(m *tarnv1.TakeOverRequest) {
	if n := len(m.GetOff()); n == 0 || n > maxPairs {
		c.fail("off", "must name 1 to %d servers", maxPairs)
		return
	}
	for _, name := range m.GetOff() {
		c.name("off", name)
	}
}
