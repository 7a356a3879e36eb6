package gate

import (
	"maps"
	"regexp"
	"slices"
	"strings"

	tarnv1 "tarn/proto/tarn/v1"
)

// quotaKeys returns the names of all quota limits.
func quotaKeys() []string {
	return []string{"shares", "gigabytes", "snapshots", "snapshot_gigabytes", "share_replicas", "replica_gigabytes", "per_share_gigabytes"}
}

// addRecordRules adds the rules for share types, snapshots, access rules, quotas and messages.
func addRecordRules(r rules) {
	addTypeRules(r)
	addSnapshotRules(r)
	on(r, func(c *checker, m *tarnv1.AllowAccessRequest) {
		c.optionalID("id", m.GetId())
		c.id("share_id", m.GetShareId())
		if t := m.GetAccessType(); t != "" && t != AccessIP {
			c.fail("access_type", "is %q, only ip is served", t)
		}
		if len(m.GetLocks()) > 2 {
			c.fail("locks", "has %d entries, there are two actions", len(m.GetLocks()))
		}
		if to, ok := CanonicalClient(m.GetAccessTo()); !ok && to != "" {
			c.fail("access_to", "is the address of no client: it is unspecified, multicast or has a zone; 0.0.0.0/0 and ::/0 admit everybody")
		} else if !ok {
			c.fail("access_to", "is not an address, nor a prefix without host bits (192.0.2.0/24, 2001:db8::/32)")
		}
		c.metadata(m.GetMetadata())
	})
	on(r, func(c *checker, m *tarnv1.ListAccessRulesRequest) { c.id("share_id", m.GetShareId()) })
	on(r, func(c *checker, m *tarnv1.UpdateAccessRuleRequest) {
		c.id("id", m.GetId())
		c.metadataChange(m.GetMetadata())
		if m.GetAccessLevel() == tarnv1.AccessLevel_ACCESS_LEVEL_UNSPECIFIED && m.GetMetadata() == nil {
			c.fail("access_level", "is required")
		}
	})
	on(r, func(c *checker, m *tarnv1.GetQuotaRequest) {
		c.optionalID("share_type_id", m.GetShareTypeId())
		c.oneScope(m.GetUserId(), m.GetShareTypeId())
	})
	on(r, (*checker).quota)
	on(r, func(c *checker, m *tarnv1.ListEventsRequest) {
		c.span("max_wait", m.GetMaxWait(), 0, longestPoll)
		c.optionalID("share_id", m.GetShareId())
	})
	on(r, func(c *checker, m *tarnv1.ListMessagesRequest) {
		c.page(m.GetLimit(), m.GetPageToken())
		c.optionalID("resource_id", m.GetResourceId())
	})
}

func addTypeRules(r rules) {
	on(r, func(c *checker, m *tarnv1.CreateShareTypeRequest) {
		c.optionalID("id", m.GetId())
		c.name("name", m.GetName())
		c.specs(m.GetExtraSpecs())
	})
	on(r, func(c *checker, m *tarnv1.ListShareTypesRequest) { c.page(m.GetLimit(), m.GetPageToken()) })
	on(r, func(c *checker, m *tarnv1.UpdateShareTypeRequest) {
		c.name("id", m.GetId())
		if m.Name != nil {
			c.name("name", m.GetName())
		}
		if m.Name == nil && m.Description == nil && m.IsPublic == nil && m.IsDefault == nil {
			c.fail("name", "nothing to change: give name, description, is_public or is_default")
		}
	})
	on(r, func(c *checker, m *tarnv1.SetExtraSpecsRequest) {
		c.name("id", m.GetId())
		c.specs(m.GetExtraSpecs())
		if len(m.GetExtraSpecs()) == 0 {
			c.fail("extra_specs", "is required")
		}
	})
	on(r, func(c *checker, m *tarnv1.UnsetExtraSpecsRequest) {
		c.name("id", m.GetId())
		c.keys(m.GetKeys())
	})
	on(r, func(c *checker, m *tarnv1.ApplyShareTypePreviewRequest) {
		c.name("id", m.GetId())
		c.page(m.GetLimit(), m.GetPageToken())
	})
	on(r, func(c *checker, m *tarnv1.ProjectAccessRequest) {
		c.name("id", m.GetId())
		if !validProject(m.GetProjectId()) {
			c.fail("project_id", "is 1 to 255 bytes of printable text")
		}
	})
}

// specs checks only the lengths of extra specs. Their meaning is checked later, on the complete set.
func (c *checker) specs(specs map[string]string) {
	for k, v := range specs {
		if len(v) == 0 || len(v) > maxName {
			c.fail("extra_specs", "value of %q has %d bytes, 1 to %d are allowed", k, len(v), maxName)
		}
	}
}

// shareSpecs checks a SetShareSpecsRequest. A key may appear only once across extra_specs, unset_keys
// and reset_keys.
func (c *checker) shareSpecs(m *tarnv1.SetShareSpecsRequest) {
	c.id("id", m.GetId())
	c.specs(m.GetExtraSpecs())
	seen := map[string]bool{}
	for _, key := range slices.Concat(slices.Collect(maps.Keys(m.GetExtraSpecs())), m.GetUnsetKeys(), m.GetResetKeys()) {
		if key == "" || seen[key] {
			c.fail("extra_specs", "key %q is given twice or empty", key)
		}
		seen[key] = true
	}
	if len(seen) == 0 && !m.GetFollowType() && !m.GetNow() {
		c.fail("extra_specs", "nothing to change: give extra_specs, unset_keys, reset_keys or follow_type")
	}
	if m.GetResetAll() && !m.GetFollowType() {
		c.fail("reset_all", "needs follow_type")
	}
}

func addSnapshotRules(r rules) {
	on(r, func(c *checker, m *tarnv1.CreateSnapshotRequest) {
		c.state(m)
		c.optionalID("id", m.GetId())
		c.id("share_id", m.GetShareId())
		c.optionalName("name", m.GetName())
		c.metadata(m.GetMetadata())
	})
	on(r, func(c *checker, m *tarnv1.ManageSnapshotRequest) {
		c.optionalID("id", m.GetId())
		c.id("share_id", m.GetShareId())
		c.snapshotName("provider_location", m.GetProviderLocation())
		c.optionalName("name", m.GetName())
		c.metadata(m.GetMetadata())
	})
	on(r, func(c *checker, m *tarnv1.UnmanageSnapshotRequest) { c.id("id", m.GetId()) })
	on(r, func(c *checker, m *tarnv1.ListSnapshotsRequest) {
		c.page(m.GetLimit(), m.GetPageToken())
		c.optionalID("share_id", m.GetShareId())
	})
	on(r, func(c *checker, m *tarnv1.UpdateSnapshotRequest) {
		c.id("id", m.GetId())
		c.optionalName("name", m.GetName())
		c.metadataChange(m.GetMetadata())
		if m.Name == nil && m.Description == nil && m.GetMetadata() == nil {
			c.fail("name", "nothing to change: give name, description or metadata")
		}
	})
	on(r, func(c *checker, m *tarnv1.DeleteSnapshotRequest) { c.id("id", m.GetId()) })
	on(r, func(c *checker, m *tarnv1.ListSnapshotInstancesRequest) {
		c.page(m.GetLimit(), m.GetPageToken())
		c.optionalID("snapshot_id", m.GetSnapshotId())
		c.optionalID("share_id", m.GetShareId())
	})
}

func (c *checker) oneScope(user, shareType string) {
	if user != "" && shareType != "" {
		c.fail("user_id", "and share_type_id exclude each other")
	}
}

func (c *checker) quota(m *tarnv1.QuotaLimits) {
	c.optionalID("share_type_id", m.GetShareTypeId())
	c.oneScope(m.GetUserId(), m.GetShareTypeId())
	if m.GetProjectId() == "" && m.GetUserId()+m.GetShareTypeId() != "" {
		c.fail("project_id", "is required with user_id or share_type_id")
	}
	if len(m.GetLimits()) == 0 {
		c.fail("limits", "is required")
	}
	for key, limit := range m.GetLimits() {
		if !slices.Contains(quotaKeys(), key) {
			c.fail("limits", "%q is not one of %s", key, strings.Join(quotaKeys(), ", "))
		}
		if limit < -1 {
			c.fail("limits", "%s is %d, -1 (unlimited) or more is allowed", key, limit)
		}
	}
}

// receiverName matches names that need no quoting in a command.
var receiverName = regexp.MustCompile(`^[A-Za-z0-9][A-Za-z0-9_.-]{0,62}$`)

func addReceiverRules(r rules) {
	name := func(c *checker, v string) {
		if !receiverName.MatchString(v) {
			c.fail("name", "has 1 to 63 letters, digits, '.', '_' and '-', and begins with a letter or digit")
		}
	}
	on(r, func(c *checker, m *tarnv1.AddReceiverRequest) {
		c.required("url", m.GetUrl())
		if m.GetName() != "" {
			name(c, m.GetName())
		}
	})
	on(r, func(*checker, *tarnv1.ListReceiversRequest) {})
	on(r, func(c *checker, m *tarnv1.ReceiverRequest) { name(c, m.GetName()) })
}

func addLockRules(r rules) {
	on(r, func(c *checker, m *tarnv1.CreateLockRequest) {
		c.optionalID("id", m.GetId())
		c.id("share_id", m.GetShareId())
		c.optionalID("access_rule_id", m.GetAccessRuleId())
	})
	on(r, func(c *checker, m *tarnv1.ListLocksRequest) {
		c.page(m.GetLimit(), m.GetPageToken())
		c.optionalID("share_id", m.GetShareId())
	})
	on(r, func(c *checker, m *tarnv1.UpdateLockRequest) {
		c.id("id", m.GetId())
		if m.GetAction() == tarnv1.LockAction_LOCK_ACTION_UNSPECIFIED && m.LockReason == nil {
			c.fail("action", "nothing to change: give action or lock_reason")
		}
	})
}
