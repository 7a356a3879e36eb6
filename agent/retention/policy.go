package retention

import (
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"tarn/agent/naming"
	"tarn/internal/extraspec"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/zfs"
)

// policy selects the snapshots that are kept because of their age. The zero value keeps none.
type policy struct {
	rules []keepRule
	// claims are name prefixes of other tools' snapshots that the policy also manages.
	claims []string
	// prefixes begin the names of other tools' snapshots that stay at any age.
	prefixes []string
	// received identifies the snapshots that tarn received from another replica. The policy manages
	// those too.
	received Periods
	// withSource keeps the snapshots of people and of other tools while the active replica has them.
	withSource bool
	// former has a policy for each replaced rule whose grace period has not ended.
	former []policy
}

// keepRule keeps the share's state at each multiple of every, up to the age upTo.
type keepRule struct {
	upTo  time.Duration
	every time.Duration // 0 keeps every snapshot
}

// policyOf returns the policy that m stands for at the time now.
func policyOf(m *tarnv1.KeepPolicy, now time.Time, received Periods) policy {
	p := policy{claims: m.GetClaims(), received: received}
	p.withSource = m.GetWithSource() || m.GetWithSourceUntil() != nil && now.Before(m.GetWithSourceUntil().AsTime())
	if !now.Before(m.GetLaterClaimsAt().AsTime()) {
		p.claims = slices.Concat(p.claims, m.GetLaterClaims())
	}
	for _, r := range m.GetRules() {
		rule := keepRule{upTo: r.GetUpTo().AsDuration(), every: r.GetEvery().AsDuration()}
		switch {
		case r.GetUntil() == nil:
			p.rules = append(p.rules, rule)
		case now.Before(r.GetUntil().AsTime()):
			p.former = append(p.former, policy{rules: []keepRule{rule}, claims: p.claims, received: received})
		}
	}
	for _, k := range m.GetPrefixes() {
		switch {
		case k.GetUntil() == nil:
			p.prefixes = append(p.prefixes, k.GetPrefix())
		case now.Before(k.GetUntil().AsTime()):
			p.former = append(p.former, policy{prefixes: []string{k.GetPrefix()}})
		}
	}
	return p
}

// ruleForName returns the rule that keeps s by its name, or "".
func (p policy) ruleForName(s zfs.Version) string {
	for _, prefix := range p.prefixes {
		if strings.HasPrefix(s.Name, prefix) && s.Kind == zfs.KindSnapshot && seriesOf(s.Name) == ofOthers {
			return extraspec.PrefixRule(prefix)
		}
	}
	return ""
}

// named returns the snapshots that p keeps by their names, each with the text of the rule.
func (p policy) named(snaps []zfs.Version) map[zfs.GUID]string {
	rules := map[zfs.GUID]string{}
	for _, s := range snaps {
		if rule := p.ruleForName(s); rule != "" {
			rules[s.GUID] = rule
		}
	}
	return rules
}

// KeepsHistory reports whether a policy has a rule that is in force.
func KeepsHistory(m *tarnv1.KeepPolicy) bool {
	return slices.ContainsFunc(m.GetRules(), func(r *tarnv1.KeepRule) bool { return r.GetUntil() == nil || time.Now().Before(r.GetUntil().AsTime()) })
}

// waiting returns the snapshots that the former policies keep, each with the text of a rule.
func (p policy) waiting(snaps []zfs.Version, now time.Time) map[zfs.GUID]string {
	rules := map[zfs.GUID]string{}
	for _, former := range p.former {
		if len(former.prefixes) > 0 {
			maps.Copy(rules, former.named(snaps))
			continue
		}
		for guid := range former.grid(snaps, now) {
			rules[guid] = former.ruleText(0)
		}
	}
	return rules
}

// horizon returns the age beyond which the policy keeps nothing, or 0 if it has no rules.
func (p policy) horizon() time.Duration {
	if len(p.rules) == 0 {
		return 0
	}
	return p.rules[len(p.rules)-1].upTo
}

// removable reports whether retention may ever remove s. That is true of replication snapshots and marked states,
// and of foreign ones that the policy claims or that tarn received. It is never true of a user's snapshot.
func (p policy) removable(s zfs.Version) bool {
	if seriesOf(s.Name) != ofOthers {
		return naming.IsReplication(s.Name) || naming.IsMarked(s.Name)
	}
	return p.claimed(s) || p.received.Has(s.CreateTXG)
}

func (p policy) claimed(s zfs.Version) bool {
	named := slices.ContainsFunc(p.claims, func(c string) bool { return c != "" && strings.HasPrefix(s.Name, c) })
	return named && !strings.HasPrefix(s.Name, "tarn")
}

// followsSource reports whether s stays for as long as the active replica has it. A claimed snapshot is thinned there by
// the same rules as here.
func (p policy) followsSource(s zfs.Version) bool {
	return p.withSource && IsOthers(s) && !p.claimed(s)
}

// IsOthers reports whether v is a snapshot that a person or another tool has taken.
func IsOthers(v zfs.Version) bool { return v.Kind == zfs.KindSnapshot && seriesOf(v.Name) == ofOthers }

// keepsByAge reports whether the policy's rules apply to s. They apply to all removable snapshots
// except those that a user has deleted and that remain only as an incremental base.
func (p policy) keepsByAge(s zfs.Version) bool {
	return s.Kind == zfs.KindSnapshot && p.removable(s) && !strings.HasPrefix(s.Name, naming.RetiredPrefix)
}

// ruleText formats rule i in the syntax in which users write policies.
func (p policy) ruleText(i int) string {
	if i == provesMisdating {
		return "shows that later snapshots are misdated"
	}
	if i == newestMarked {
		return "the newest marked state"
	}
	if i < 0 || i >= len(p.rules) {
		return "age unknown"
	}
	return RuleText(p.rules[i].upTo, p.rules[i].every)
}

// RuleText formats a rule that keeps one state for each interval every, up to the age upTo.
func RuleText(upTo, every time.Duration) string {
	if every <= 0 {
		return spanText(upTo) + ":all"
	}
	return spanText(upTo) + ":" + spanText(every)
}

// text formats the policy in the syntax in which users write it. An empty policy yields "".
func (p policy) text() string {
	var parts []string
	for i := range p.rules {
		parts = append(parts, p.ruleText(i))
	}
	for _, c := range p.claims {
		parts = append(parts, "claim:"+c)
	}
	for _, prefix := range p.prefixes {
		parts = append(parts, extraspec.PrefixRule(prefix))
	}
	return strings.Join(parts, ",")
}

// spanText formats whole days like "7d", and other durations without trailing zero units.
func spanText(d time.Duration) string {
	if d > 0 && d%(24*time.Hour) == 0 {
		return strconv.FormatInt(int64(d/(24*time.Hour)), 10) + "d"
	}
	s := d.String()
	if strings.HasSuffix(s, "m0s") {
		s = strings.TrimSuffix(s, "0s")
	}
	if strings.HasSuffix(s, "h0m") {
		s = strings.TrimSuffix(s, "0m")
	}
	return s
}

// Leisure returns the factor, 1 to 4, by which the interval between retention runs may be stretched
// for a long history, which each run lists several times. The number of recent snapshots that are kept
// grows by the same factor.
func Leisure(a *tarnv1.Assignment, versions int) int {
	if !KeepsHistory(a.GetKeep()) {
		return 1
	}
	return min(1+versions/64, 4)
}
