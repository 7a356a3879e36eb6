package gate

import (
	"fmt"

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
	if m.GetBackup() && (len(m.GetAllow()) > 0 || m.GetOwnPaths()) {
		c.fail("backup", "excludes allow and own_paths: a backup has no clients, and its copy is not mounted")
	}
	c.maxWait(m.GetMaxWait())
	c.keep(m.GetKeep())
	if _, err := KeepOf(m.GetKeepCopy()); err != nil {
		c.fail("keep_copy", "%s", ruleOf(err))
	}
	for _, to := range m.GetAllow() {
		if _, ok := CanonicalClient(to); !ok {
			c.fail("allow", "has an entry that is neither a client's address nor a prefix such as 192.0.2.0/24")
		}
	}
}
