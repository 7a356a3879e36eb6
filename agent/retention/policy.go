package retention

import (
	"slices"
	"strconv"
	"strings"
	"time"

	"tarn/agent/naming"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/zfs"
)

// policy says which snapshots stay for their age alone. The zero value keeps none.
type policy struct {
	rules []keepRule
	// claims are prefixes of foreign names that the policy is responsible for.
	claims []string
	// received says which snapshots tarn brought from another replica. The policy is responsible for
	// those, too.
	received Periods
}

// keepRule keeps the state at every boundary between two stretches of time.
type keepRule struct {
	upTo  time.Duration
	every time.Duration // 0: all
}

func policyOf(m *tarnv1.KeepPolicy) policy {
	p := policy{claims: m.GetClaims()}
	for _, r := range m.GetRules() {
		p.rules = append(p.rules, keepRule{upTo: r.GetUpTo().AsDuration(), every: r.GetEvery().AsDuration()})
	}
	return p
}

// horizon is the age from which on the policy keeps nothing; 0 without rules.
func (p policy) horizon() time.Duration {
	if len(p.rules) == 0 {
		return 0
	}
	return p.rules[len(p.rules)-1].upTo
}

// removable tells which snapshots retention may remove at all: replication snapshots, and foreign
// ones that the policy claims or that tarn brought. Never those that a user of the share asked for.
func (p policy) removable(s zfs.Version) bool {
	if !naming.IsForeign(s.Name) {
		return naming.IsReplication(s.Name)
	}
	claimed := slices.ContainsFunc(p.claims, func(c string) bool { return c != "" && strings.HasPrefix(s.Name, c) })
	return claimed && !strings.HasPrefix(s.Name, "tarn") || p.received.Has(s.CreateTXG)
}

// ages tells which snapshots may stay for their age: all removable ones but those that a user has
// deleted, and which are still here as a base only.
func (p policy) ages(s zfs.Version) bool {
	return s.Kind == zfs.KindSnapshot && p.removable(s) && !strings.HasPrefix(s.Name, naming.RetiredPrefix)
}

// ruleText is a rule as people write it.
func (p policy) ruleText(i int) string {
	if i < 0 || i >= len(p.rules) {
		return "age unknown"
	}
	r := p.rules[i]
	if r.every <= 0 {
		return spanText(r.upTo) + ":all"
	}
	return spanText(r.upTo) + ":" + spanText(r.every)
}

// text is the whole policy as people write it; "" for none.
func (p policy) text() string {
	var parts []string
	for i := range p.rules {
		parts = append(parts, p.ruleText(i))
	}
	for _, c := range p.claims {
		parts = append(parts, "claim:"+c)
	}
	return strings.Join(parts, ",")
}

// spanText writes whole days as such, and anything else without zero parts.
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
