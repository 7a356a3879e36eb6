package gate

import (
	"cmp"
	"errors"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"tarn/internal/extraspec"
	tarnv1 "tarn/proto/tarn/v1"
)

// Bounds of max_wait, the time that a caller waits for a host's answer.
const (
	longestInquiry  = 5 * time.Minute
	shortestInquiry = time.Second
)

// KeepOf parses the retention policy in a request. It returns nil for "", and an InvalidError for
// invalid text.
func KeepOf(text string) (*tarnv1.KeepPolicy, error) {
	if text == "" {
		return nil, nil
	}
	p, err := extraspec.ParseKeep(text)
	if err != nil {
		return nil, Invalid("keep", "%s", err)
	}
	return p.Message(), nil
}

// addInquiryRules adds the rules for requests about retention, history, divergent copies and unknown
// replicas. Most of them are answered by asking hosts.
func addInquiryRules(r rules) {
	on(r, func(c *checker, m *tarnv1.GetShareRetentionRequest) {
		c.id("id", m.GetId())
		c.keep(m.GetKeep())
		c.maxWait(m.GetMaxWait())
	})
	on(r, func(c *checker, m *tarnv1.GetShareHistoryRequest) {
		c.id("id", m.GetId())
		c.moment(m.GetAt())
		c.maxWait(m.GetMaxWait())
	})
	on(r, func(c *checker, m *tarnv1.GetLagHistoryRequest) { c.id("share_id", m.GetShareId()) })
	on(r, func(*checker, *tarnv1.ListScrapeTargetsRequest) {})
	on(r, func(*checker, *tarnv1.GetScrapeTargetRequest) {})
	on(r, func(c *checker, m *tarnv1.SetReplicaKeepRequest) {
		c.id("id", m.GetId())
		if c.keep(m.GetKeep()); m.GetFollowGroup() && m.GetKeep() != "" {
			c.fail("follow_group", "cannot be combined with keep")
		}
	})
	on(r, func(c *checker, m *tarnv1.SetReplicaOffsiteRequest) {
		c.id("id", m.GetId())
		c.offsite(m.GetOffsite())
	})
	on(r, func(c *checker, m *tarnv1.RecoverReplicaRequest) {
		c.id("id", m.GetId())
		c.name("host", m.GetHost())
	})
	on(r, func(c *checker, m *tarnv1.RecoverSharesRequest) {
		c.name("from_host", m.GetFromHost())
		c.name("to_host", m.GetToHost())
		if c.optionalDataset("into", m.GetInto()); m.GetInto() != "" && len(m.GetNames()) != 1 {
			c.fail("into", "is for one share, which has to be named")
		}
		if c.state(m); m.GetAt() != nil && len(m.GetNames()) != 1 {
			c.fail("at", "is for one share, which has to be named")
		}
		if m.GetWithoutHistory() && m.GetAt() == nil {
			c.fail("without_history", "needs a time")
		}
	})
	on(r, func(c *checker, m *tarnv1.VerifyReplicaRequest) { c.id("id", m.GetId()) })
	on(r, func(c *checker, m *tarnv1.GetVerificationRequest) { c.id("id", m.GetId()) })
	on(r, func(c *checker, m *tarnv1.MendReplicaRequest) { c.id("id", m.GetId()) })
	on(r, func(c *checker, m *tarnv1.CheckRecoveryRequest) {
		c.name("host", m.GetHost())
		c.required("dataset", m.GetDataset())
	})
	on(r, func(c *checker, m *tarnv1.ListDivergentCopiesRequest) {
		c.optionalID("share_id", m.GetShareId())
		c.optionalID("replica_id", m.GetReplicaId())
	})
	on(r, func(c *checker, m *tarnv1.GetDivergentCopyRequest) {
		c.copy(m.GetGuid(), m.GetHostId())
		c.maxWait(m.GetMaxWait())
	})
	on(r, func(c *checker, m *tarnv1.ListUnknownReplicasRequest) { c.optionalID("share_id", m.GetShareId()) })
	on(r, func(c *checker, m *tarnv1.UnknownReplicaRequest) { c.id("replica_id", m.GetReplicaId()) })
	on(r, func(c *checker, m *tarnv1.PurgeUnknownReplicaRequest) {
		c.id("replica_id", m.GetReplicaId())
		c.required("reason", m.GetReason())
	})
	on(r, func(c *checker, m *tarnv1.PurgeDivergentCopyRequest) {
		c.copy(m.GetGuid(), m.GetHostId())
		c.required("reason", m.GetReason())
	})
}

// maxKeep is the maximum length of a retention policy in bytes, the same as for an extra spec.
const maxKeep = 255

func (c *checker) keep(text string) {
	if len(text) > maxKeep {
		c.fail("keep", "has %d bytes, at most %d are allowed", len(text), maxKeep)
	} else if _, err := KeepOf(text); err != nil {
		c.fail("keep", "%s", ruleOf(err))
	}
}

// moment checks the optional timestamp field "at".
func (c *checker) moment(at *timestamppb.Timestamp) {
	if at != nil && !at.IsValid() {
		c.fail("at", "is not a time between the years 1 and 9999")
	}
}

// When is a request that may choose a past state.
type When interface {
	GetAt() *timestamppb.Timestamp
	GetConsistent() bool
}

func (c *checker) state(m When) {
	if c.moment(m.GetAt()); m.GetConsistent() && m.GetAt() == nil {
		c.fail("consistent", "needs at")
	}
}

// origin checks the fields that make a share a clone of a state.
func (c *checker) origin(m *tarnv1.CreateShareRequest) {
	c.optionalID("from_share_id", m.GetFromShareId())
	c.state(m)
	switch from := m.GetFromShareId() != ""; {
	case from != (m.GetAt() != nil):
		c.fail("at", "goes together with from_share_id: give both or neither")
	case from && m.GetSnapshotId() != "":
		c.fail("snapshot_id", "cannot be given with from_share_id")
	}
}

func (c *checker) revertTarget(m *tarnv1.RevertShareRequest) {
	c.state(m)
	switch {
	case m.GetAt() == nil:
		c.id("snapshot_id", m.GetSnapshotId())
	case m.GetSnapshotId() != "":
		c.fail("snapshot_id", "cannot be given with at")
	}
}

// copy checks the GUID and host id that identify a divergent copy.
func (c *checker) copy(guid uint64, hostID string) {
	if guid == 0 {
		c.fail("guid", "is required: the number that tarn replica divergent list shows")
	}
	c.optionalID("host_id", hostID)
}

// maxWait checks the field max_wait of a request that waits for hosts.
func (c *checker) maxWait(wait *durationpb.Duration) {
	if wait.AsDuration() != 0 {
		c.span("max_wait", wait, shortestInquiry, longestInquiry)
	}
}

// ruleOf returns the rule of err's first violation, or the text of any other error.
func ruleOf(err error) string {
	if bad, ok := errors.AsType[*InvalidError](err); ok {
		return bad.Violations[0].GetRule()
	}
	return err.Error()
}

func (c *checker) offsite(m *tarnv1.Offsite) {
	c.span("offsite.rpo", m.GetRpo(), time.Second, extraspec.MaxOffsiteRPO)
	hours, err := extraspec.ParseHours(m.GetHours())
	if err != nil {
		c.fail("offsite.hours", "%v", err)
	}
	if rpo := cmp.Or(m.GetRpo().AsDuration(), extraspec.OffsiteRPO); rpo <= hours.Gap() {
		c.fail("offsite.rpo", "is %s, and would be missed every day: the hours leave a gap of %s", rpo, hours.Gap())
	}
	if m.GetRateLimit() < 0 {
		c.fail("offsite.rate_limit", "must not be negative")
	}
}

// IsLabel reports whether the names and the path in a label are usable. An off-site host is not trusted.
func IsLabel(m *tarnv1.CopyLabel) bool {
	c := &checker{}
	for _, below := range []string{m.GetDataset(), m.GetMemberName()} {
		if below != "" {
			c.dataset("label", "pool/"+below)
		}
	}
	c.survey(&tarnv1.TreeSurvey{Containers: m.GetTree().GetContainers()})
	return len(c.violations) == 0 && (m.GetPath() == "" || isMountpoint(m.GetPath())) && (m.GetMemberName() == "" || m.GetTree() == nil)
}
