package extraspec

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	tarnv1 "tarn/proto/tarn/v1"
)

// Defaults and limits of a replica on an off-site host.
const (
	OffsiteRPO     = 24 * time.Hour
	MaxOffsiteRPO  = 30 * 24 * time.Hour
	OffsiteKeep    = "90d:1d,365d:30d"
	minutesOfADay  = 24 * 60
	hoursSeparator = "-"
)

// OffsiteKeepFor describes what an off-site copy without a policy of its own keeps: the states of OffsiteKeep, and those of
// its share's policy, but at most one a day. The rules need not be in an order that ParseKeep accepts.
func OffsiteKeepFor(ofShare string) string {
	var parts []string
	p := offsitePolicy(OffsiteKeep, ofShare)
	for _, r := range p.Rules {
		parts = append(parts, fmt.Sprintf("%dd:%dd", r.For/day, r.Every/day))
	}
	for _, prefix := range p.Prefixes {
		parts = append(parts, PrefixRule(prefix))
	}
	return strings.Join(parts, ",")
}

const day = 24 * time.Hour

// offsitePolicy extends the stored default of an off-site copy by the rules of its share that keep more.
func offsitePolicy(stored, ofShare string) KeepPolicy {
	p, share := storedKeep(stored), storedKeep(ofShare)
	for _, r := range share.Rules {
		r = KeepRule{For: (r.For + day - 1).Truncate(day), Every: max(r.Every.Truncate(day), day)}
		if !slices.ContainsFunc(p.Rules, func(other KeepRule) bool { return other.Covers(r) }) {
			p.Rules = append(slices.DeleteFunc(p.Rules, r.Covers), r)
		}
	}
	slices.SortStableFunc(p.Rules, func(a, b KeepRule) int { return cmp.Compare(a.For, b.For) })
	p.Prefixes = append(p.Prefixes, share.beyond(p).Prefixes...)
	return p
}

// HasOffsiteDefault reports whether r is an off-site copy without a policy of its own. The log stores OffsiteKeep for
// such a copy, and 0.9 has added the share's rules keep:PREFIX.
func HasOffsiteDefault(r *tarnv1.Replica) bool {
	rules, _, _ := strings.Cut(r.GetKeep(), ","+PrefixRule(""))
	return rules == OffsiteKeep && r.GetOffsite() != nil && !r.GetOffsite().GetLocal()
}

// Hours is a daily period, in minutes since midnight. It may span midnight. The zero value is the whole day.
type Hours struct{ from, to int }

var errHours = errors.New("must be two different times of day, as in 22:00-06:00")

// ParseHours parses a period such as "22:00-06:00", "22-6" or "10pm-6am". "" is the whole day.
func ParseHours(text string) (h Hours, err error) {
	if text == "" {
		return h, nil
	}
	text = strings.NewReplacer(" ", "", "–", hoursSeparator, ".", ":").Replace(strings.ToLower(text))
	from, to, _ := strings.Cut(text, hoursSeparator)
	if h = (Hours{minuteOf(from), minuteOf(to)}); h.from < 0 || h.to < 0 || h.from == h.to {
		return Hours{}, errHours
	}
	return h, nil
}

// minuteOf returns the minutes since midnight of a time of day, or -1.
func minuteOf(text string) int {
	if text == "24" || text == "24:00" {
		return 0
	}
	for _, layout := range []string{"15:04", "15", "3:04pm", "3pm"} {
		if t, err := time.Parse(layout, text); err == nil {
			return t.Hour()*60 + t.Minute()
		}
	}
	return -1
}

// String returns the period as in "22:00-06:00", or "" for the whole day.
func (h Hours) String() string {
	if h == (Hours{}) {
		return ""
	}
	return fmt.Sprintf("%02d:%02d-%02d:%02d", h.from/60, h.from%60, h.to/60, h.to%60)
}

// Contains reports whether t lies in the period, by the clock of t's time zone.
func (h Hours) Contains(t time.Time) bool {
	return h == Hours{} || h.sinceStart(t.Hour()*60+t.Minute()) < h.sinceStart(h.to)
}

// Gap returns the part of a day that lies outside the period.
func (h Hours) Gap() time.Duration {
	return time.Duration((minutesOfADay-h.sinceStart(h.to))%minutesOfADay) * time.Minute
}

func (h Hours) sinceStart(minute int) int { return (minute - h.from + minutesOfADay) % minutesOfADay }
