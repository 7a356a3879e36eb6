package gate

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"tarn/internal/extraspec"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/proto/tarn/v1/tarnv1connect"
)

// addWorkflowRules adds the rules for the methods that take several steps, and for reading promotions.
func addWorkflowRules(r rules) {
	on(r, (*checker).failover)
	on(r, func(c *checker, m *tarnv1.ReplaceHostRequest) {
		c.name("id", m.GetId())
		c.name("by", m.GetBy())
	})
	on(r, func(c *checker, m *tarnv1.RemoveLostHostRequest) {
		c.name("id", m.GetId())
		if m.GetAttestHostIsDown() {
			c.required("reason", m.GetReason())
		}
	})
	on(r, (*checker).moves)
	on(r, (*checker).replication)
	on(r, func(c *checker, m *tarnv1.GetPromotionRequest) {
		c.id("op_id", m.GetOpId())
		c.optionalID("share_id", m.GetShareId())
	})
	on(r, func(c *checker, m *tarnv1.ListPromotionsRequest) { c.id("share_id", m.GetShareId()) })
}

func (c *checker) failover(m *tarnv1.FailOverHostRequest) {
	c.name("id", m.GetId())
	if m.GetDryRun() {
		return
	}
	c.required("reason", m.GetReason())
	if m.GetMaxLoss() != nil {
		c.fail("max_loss", "is for dry_run: the consents limit the loss")
	}
	if len(m.GetConsents()) == 0 {
		c.fail("consents", "is required: dry_run returns them")
	}
	for i, consent := range m.GetConsents() {
		if len(c.violations) >= maxPairs {
			return
		}
		at := fmt.Sprintf("consents[%d].", i)
		c.id(at+"share_id", consent.GetShareId())
		c.id(at+"replica_id", consent.GetReplicaId())
		c.id(at+"op_id", consent.GetOpId())
		if consent.GetHeadGuid() == 0 {
			c.fail(at+"head_guid", "is required: without it the loss has no limit")
		}
	}
}

func (c *checker) hostOrZone(field, host, zone string) {
	if zone == "" {
		c.name(field, host)
	} else if host != "" {
		c.fail("zone", "excludes %s", field)
	}
}

// maxMoves limits the moves of one request, so that it ends before its timeout.
const maxMoves = 256

func (c *checker) moves(m *tarnv1.MoveSharesRequest) {
	if c.procedure != tarnv1connect.HostServiceRebalanceProcedure {
		c.hostOrZone("host_id", m.GetHostId(), m.GetZone())
	} else if m.GetHostId()+m.GetZone() != "" {
		c.fail("zone", "Rebalance takes no host and no zone")
	}
	if n := len(m.GetMoves()); n > maxMoves || n > 0 && m.GetDryRun() {
		c.fail("moves", "has %d entries; at most %d are allowed, and none with dry_run", n, maxMoves)
		return
	}
	for i, move := range m.GetMoves() {
		at := fmt.Sprintf("moves[%d].", i)
		c.id(at+"id", move.GetId())
		c.id(at+"share_id", move.GetShareId())
		c.id(at+"from_replica_id", move.GetFromReplicaId())
	}
}

// replication checks also the fields of the later steps, so that a mistake is not found only after the
// dataset has been adopted.
func (c *checker) replication(m *tarnv1.ReplicateDatasetRequest) {
	c.required("dataset", m.GetDataset())
	c.name("to_host", m.GetToHost())
	c.optionalRoot("into", m.GetInto(), m.GetRecursive())
	if c.patterns("exclude", m.GetExclude()); len(m.GetExclude()) > 0 && !m.GetRecursive() {
		c.fail("exclude", "needs recursive")
	}
	if m.GetBackup() && (len(m.GetAllow())+len(m.GetAccess()) > 0 || m.GetOwnPaths()) {
		c.fail("backup", "excludes allow, access and own_paths: a backup has no clients, and its copy is not mounted")
	}
	c.maxWait(m.GetMaxWait())
	c.keep(m.GetKeep())
	if _, err := KeepOf(m.GetKeepCopy()); err != nil {
		c.fail("keep_copy", "%s", ruleOf(err))
	}
	c.clients("allow", m.GetAllow())
	c.clientAccess(m)
}

func (c *checker) clients(field string, list []string) {
	for _, to := range list {
		if _, ok := CanonicalClient(to); !ok {
			c.fail(field, "has an entry that is neither a client's address nor a prefix such as 192.0.2.0/24")
		}
	}
}

// clientAccess checks ReplicateDatasetRequest.access.
func (c *checker) clientAccess(m *tarnv1.ReplicateDatasetRequest) {
	writers, readers, none := map[string][]string{"": m.GetAllow()}, map[string][]string{}, map[string]bool{}
	for i, a := range m.GetAccess() {
		at, name := fmt.Sprintf("access[%d].", i), a.GetDataset()
		if name != "" && name != m.GetDataset() && (!m.GetRecursive() || !strings.HasPrefix(name, m.GetDataset()+"/")) {
			c.fail(at+"dataset", "%s is not among the datasets that are replicated", name)
		}
		c.clients(at+"allow", a.GetAllow())
		c.clients(at+"allow_ro", a.GetAllowRo())
		c.mapping(at, a)
		if !m.GetRecursive() {
			name = ""
		}
		writers[name], readers[name] = slices.Concat(writers[name], a.GetAllow()), slices.Concat(readers[name], a.GetAllowRo())
		none[name] = none[name] || a.GetNoClients()
	}
	has := func(name string) bool { return len(writers[name])+len(readers[name]) > 0 }
	for _, name := range slices.Sorted(maps.Keys(writers)) {
		if both := commonClient(writers[name], readers[name]); both != "" {
			c.fail("access", "%s cannot both write and only read", both)
		} else if none[name] && has(name) {
			c.fail("access", "%s cannot both have clients and have none", cmp.Or(name, m.GetDataset()))
		}
	}
	if top := m.GetDataset(); has("") && (has(top) || none[top]) {
		c.fail("access", "the top dataset has its own clients, so name a dataset for each of the others, too")
	}
}

func (c *checker) mapping(at string, a *tarnv1.ClientAccess) {
	for _, f := range [][3]string{
		{"squash", extraspec.SquashKey, a.GetSquash()}, {"anonuid", extraspec.AnonUIDKey, a.GetAnonuid()}, {"anongid", extraspec.AnonGIDKey, a.GetAnongid()},
	} {
		if err := extraspec.Check(f[1], f[2]); f[2] != "" && err != nil {
			c.fail(at+f[0], "%s", err)
		}
	}
}

// commonClient returns a client that is in both lists, or "".
func commonClient(a, b []string) string {
	first := map[string]bool{}
	for _, text := range a {
		client, _ := CanonicalClient(text)
		first[client] = true
	}
	for _, text := range b {
		if client, ok := CanonicalClient(text); ok && first[client] {
			return client
		}
	}
	return ""
}
