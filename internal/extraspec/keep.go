package extraspec

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	tarnv1 "tarn/proto/tarn/v1"
)

// These words begin the parts of tarn:keep that name prefixes of foreign snapshots.
const (
	claimWord = "claim"
	keepWord  = "keep"
)

// KeepsNamesCapability is the capability of hosts that obey the rule keep:PREFIX.
const KeepsNamesCapability = "keeps_names"

// KeepNone is the policy that keeps the newest snapshots only.
const KeepNone = "none"

// KeepAll is a policy that keeps every state.
const KeepAll = "36500d:all"

// KeepGrace is how long a replaced policy goes on protecting its states.
const KeepGrace = 24 * time.Hour

// maxKeepParts bounds the parts of a policy.
const maxKeepParts = 32

// longestAge is the largest age in a rule, about a century. In effect it means forever.
const longestAge = 36500 * 24 * time.Hour

// KeepPolicy is the value of the extra spec tarn:keep. The zero value keeps the newest snapshots
// only.
type KeepPolicy struct {
	Rules []KeepRule
	// Claims are prefixes of names. Retention may also remove snapshots with such names, which
	// tarn did not make.
	Claims []string
	// Prefixes begin the names of snapshots that tarn did not make, and that stay at any age. They outrank Claims.
	Prefixes []string
}

// KeepRule keeps the state at each boundary between two intervals.
type KeepRule struct {
	// For is the age up to which the rule applies.
	For time.Duration
	// Every is the length of an interval, counted from 1970-01-01 UTC. 0 keeps all snapshots.
	Every time.Duration
}

// Message returns the policy as agents receive it; nil for the zero policy.
func (p KeepPolicy) Message() *tarnv1.KeepPolicy {
	if p.parts() == 0 {
		return nil
	}
	m := &tarnv1.KeepPolicy{Claims: p.Claims}
	for _, r := range p.Rules {
		m.Rules = append(m.Rules, &tarnv1.KeepRule{UpTo: durationpb.New(r.For), Every: durationpb.New(r.Every)})
	}
	for _, prefix := range p.Prefixes {
		m.Prefixes = append(m.Prefixes, &tarnv1.KeptPrefix{Prefix: prefix})
	}
	return m
}

func (p KeepPolicy) parts() int { return len(p.Rules) + len(p.Claims) + len(p.Prefixes) }

// PrefixRule returns the rule that keeps the snapshots whose names begin with prefix.
func PrefixRule(prefix string) string { return keepWord + ":" + prefix }

// HasAnyPrefix reports whether one of prefixes begins name.
func HasAnyPrefix(name string, prefixes []string) bool {
	return slices.ContainsFunc(prefixes, func(prefix string) bool { return strings.HasPrefix(name, prefix) })
}

// KeepsNames reports whether a policy has a rule keep:PREFIX.
func KeepsNames(policy string) bool {
	return strings.Contains(policy, keepWord+":") && len(storedKeep(policy).Prefixes) > 0
}

// Covers reports whether r keeps all that other keeps.
func (r KeepRule) Covers(other KeepRule) bool {
	return r.For >= other.For && (r.Every <= 0 || other.Every > 0 && other.Every%r.Every == 0)
}

// beyond returns the rules of p that keep states which next does not, and the claims that only next has.
func (p KeepPolicy) beyond(next KeepPolicy) KeepPolicy {
	return KeepPolicy{
		Rules: slices.DeleteFunc(slices.Clone(p.Rules), func(old KeepRule) bool {
			return slices.ContainsFunc(next.Rules, func(r KeepRule) bool { return r.Covers(old) })
		}),
		Claims:   slices.DeleteFunc(slices.Clone(next.Claims), func(claim string) bool { return slices.Contains(p.Claims, claim) }),
		Prefixes: slices.DeleteFunc(slices.Clone(p.Prefixes), func(old string) bool { return HasAnyPrefix(old, next.Prefixes) }),
	}
}

// storedKeep parses a policy that was validated when it was stored. If that fails nevertheless, every
// snapshot is kept.
func storedKeep(text string) KeepPolicy {
	p, err := ParseKeep(cmp.Or(text, KeepNone))
	if err != nil {
		return KeepPolicy{Rules: []KeepRule{{For: longestAge}}}
	}
	return p
}

// Shorter reports whether the policy next may remove a snapshot that old keeps.
func Shorter(old, next string) bool { return storedKeep(old).beyond(storedKeep(next)).Message() != nil }

// Keep returns the retention policy of a replica, with the parts of its former policies that keep more.
func Keep(share *tarnv1.Share, r *tarnv1.Replica) *tarnv1.KeepPolicy {
	p := storedKeep(KeepText(share, r))
	if HasOffsiteDefault(r) {
		p = offsitePolicy(r.GetKeep(), KeepText(share, nil))
	}
	m := cmp.Or(p.Message(), &tarnv1.KeepPolicy{})
	m.WithSource = r.GetKeep() == "" || HasOffsiteDefault(r)
	for _, former := range r.GetFormerKeeps() { // the last one ends last
		if !m.GetWithSource() { // its text does not say whose it was
			m.WithSourceUntil = former.GetUntil()
		}
		more := storedKeep(former.GetKeep()).beyond(p).Message()
		if more == nil {
			continue
		}
		for _, rule := range more.GetRules() {
			rule.Until = former.GetUntil()
		}
		for _, prefix := range more.GetPrefixes() {
			prefix.Until = former.GetUntil()
		}
		m.Rules, m.Prefixes = append(more.GetRules(), m.GetRules()...), append(m.Prefixes, more.GetPrefixes()...)
		for _, claim := range more.GetClaims() {
			m.Claims = slices.DeleteFunc(slices.Clone(m.GetClaims()), func(c string) bool { return c == claim })
			m.LaterClaims, m.LaterClaimsAt = append(m.LaterClaims, claim), former.GetUntil()
		}
	}
	return m
}

// KeepText returns the retention policy of a replica as it was written: its own, or else its share's.
// With a nil replica it returns the share's.
func KeepText(share *tarnv1.Share, r *tarnv1.Replica) string {
	return cmp.Or(r.GetKeep(), share.GetExtraSpecs()[KeepKey])
}

// ParseKeep parses a policy such as "1h:all,24h:1h,30d:1d". This one keeps all snapshots up to the age
// of an hour, then one an hour up to a day, then one a day up to thirty days. "claim:PREFIX"
// extends the rules to snapshots with that prefix that tarn did not make, and "keep:PREFIX" keeps such snapshots.
func ParseKeep(s string) (KeepPolicy, error) {
	p, err := parseKeep(s)
	if errors.Is(err, errOrder) {
		if better := withoutNeedlessRules(s); better != "" {
			err = fmt.Errorf("%w. This policy reaches as far, and at least as densely: %s", err, better)
		}
	}
	return p, err
}

func parseKeep(s string) (KeepPolicy, error) {
	var p KeepPolicy
	if strings.EqualFold(strings.TrimSpace(s), KeepNone) {
		return p, nil
	}
	for part := range strings.SplitSeq(s, ",") {
		if err := p.add(strings.TrimSpace(part)); err != nil {
			return KeepPolicy{}, err
		}
	}
	if len(p.Rules) == 0 {
		return KeepPolicy{}, errors.New("must have at least one AGE:DISTANCE such as 24h:1h")
	}
	return p, nil
}

// add appends one part of a policy's text to p.
func (p *KeepPolicy) add(part string) error {
	switch word, prefix, _ := strings.Cut(part, ":"); {
	case p.parts() == maxKeepParts:
		return fmt.Errorf("has more than %d parts", maxKeepParts)
	case !namesPrefix(part):
	case word == claimWord:
		p.Claims = append(p.Claims, prefix)
		return checkPrefix(word, prefix)
	default:
		p.Prefixes = append(p.Prefixes, prefix)
		return checkPrefix(word, prefix)
	}
	rule, err := parseRule(part)
	if err != nil {
		return err
	}
	if n := len(p.Rules); n > 0 && (rule.For <= p.Rules[n-1].For || rule.Every < p.Rules[n-1].Every) {
		return fmt.Errorf("%w; %q does not", errOrder, part)
	}
	p.Rules = append(p.Rules, rule)
	return nil
}

func namesPrefix(part string) bool {
	return strings.HasPrefix(part, claimWord+":") || strings.HasPrefix(part, keepWord+":")
}

func parseRule(part string) (rule KeepRule, err error) {
	if strings.Contains(strings.NewReplacer("MO", "", "Mo", "").Replace(part), "M") {
		return rule, fmt.Errorf("has M in %q, which may mean minutes or months; write m for minutes, and mo for months", part)
	}
	span, every, ok := strings.Cut(strings.ToLower(strings.ReplaceAll(part, " ", "")), ":")
	if rule.For, err = ParseAge(span); err == nil && every != "all" {
		rule.Every, err = ParseAge(every)
	}
	if !ok || err != nil {
		return KeepRule{}, fmt.Errorf("must be a list of AGE:DISTANCE such as 1h:all,24h:1h,30d:1d, in the units s, m, h, d, w, mo and y; %q is not", part)
	}
	return rule, nil
}

var errOrder = errors.New("ages and distances must grow from rule to rule")

// withoutNeedlessRules returns a policy with its rules in order, and without those beside which another is as long and as
// dense. It returns "" if the policy has other faults, too.
func withoutNeedlessRules(policy string) string {
	parsed := func(part string) KeepRule {
		r, _ := parseRule(part) // the loop below checks each part
		return r
	}
	rules := rulesOf(policy)
	slices.SortStableFunc(rules, func(a, b string) int {
		return cmp.Or(cmp.Compare(parsed(b).For, parsed(a).For), cmp.Compare(parsed(a).Every, parsed(b).Every))
	})
	var needed []string
	for _, part := range rules {
		if r, err := parseRule(part); err != nil {
			return ""
		} else if len(needed) == 0 || r.Every < parsed(needed[0]).Every {
			needed = slices.Insert(needed, 0, part)
		}
	}
	for part := range strings.SplitSeq(policy, ",") {
		if part = strings.TrimSpace(part); namesPrefix(part) {
			needed = append(needed, part)
		}
	}
	better := strings.Join(needed, ",")
	if _, err := parseKeep(better); err != nil {
		return ""
	}
	return better
}

// CheckTypedKeep is ParseKeep for a policy that a person has just typed. It also refuses a rule whose distance exceeds
// its age, which is nearly always a slip. Stored policies and the API may have such rules.
func CheckTypedKeep(s string) error {
	for _, part := range rulesOf(s) {
		if r, _ := parseRule(part); r.Every > r.For { // ParseKeep reports the error
			return fmt.Errorf("has the rule %q, whose distance exceeds its age. A rule is AGE:DISTANCE, as in 6mo:1d; m means minutes, and mo months", part)
		}
	}
	_, err := ParseKeep(s)
	return err
}

// rulesOf returns the parts of a policy that have the form AGE:DISTANCE.
func rulesOf(policy string) (rules []string) {
	for part := range strings.SplitSeq(policy, ",") {
		if part = strings.TrimSpace(part); !namesPrefix(part) {
			rules = append(rules, part)
		}
	}
	return rules
}

// checkPrefix validates the prefix that follows word. It refuses one that would match tarn's own snapshots,
// which include those of users.
func checkPrefix(word, prefix string) error {
	if len(prefix) < 2 || len(prefix) > 64 {
		return fmt.Errorf("%s:PREFIX needs a prefix of 2 to 64 characters; %q is not", word, prefix)
	}
	if strings.HasPrefix(prefix, "tarn") || strings.HasPrefix("tarn", prefix) {
		return fmt.Errorf("%s:%s would cover tarn's own snapshots; its rules are for those anyway", word, prefix)
	}
	if i := strings.IndexFunc(prefix, notInName); i >= 0 {
		return fmt.Errorf("%s:PREFIX is made of letters, digits and _ . : -; %q is not", word, prefix)
	}
	return nil
}

func notInName(r rune) bool {
	letter := r >= 'a' && r <= 'z' || r >= 'A' && r <= 'Z' || r >= '0' && r <= '9'
	return !letter && !strings.ContainsRune("_.:-", r)
}

// calendarUnits are the days in the units of ParseAge that Go's durations lack.
var calendarUnits = map[string]int64{"d": 1, "w": 7, "mo": 30, "y": 365}

// ParseAge parses a duration in Go's syntax, or whole days, weeks, months or years, as in "30d" and "6mo".
func ParseAge(s string) (time.Duration, error) {
	number := strings.TrimRight(s, "dwmoy")
	if days, ok := calendarUnits[s[len(number):]]; ok {
		n, err := strconv.ParseInt(number, 10, 32)
		if err != nil || n < 1 || n*days > 36500 {
			return 0, errors.New("must be 1 to 36500 days")
		}
		return time.Duration(n*days) * 24 * time.Hour, nil
	}
	d, err := time.ParseDuration(s)
	if err != nil {
		return 0, err
	}
	if d < time.Second || d > longestAge {
		return 0, errors.New("must be a second to 36500 days")
	}
	return d, nil
}
