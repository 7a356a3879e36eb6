package extraspec

import (
	"errors"
	"fmt"
	"strings"
	"time"
)

// Defaults and limits of a replica on an off-site host.
const (
	OffsiteRPO     = 24 * time.Hour
	MaxOffsiteRPO  = 30 * 24 * time.Hour
	OffsiteKeep    = "90d:1d,365d:30d"
	minutesOfADay  = 24 * 60
	hoursSeparator = "-"
)

// OffsiteKeepFor returns the default policy of an off-site copy: OffsiteKeep, and the rules keep:PREFIX of its share's policy.
func OffsiteKeepFor(ofShare string) string {
	parts := []string{OffsiteKeep}
	for _, prefix := range storedKeep(ofShare).Prefixes {
		parts = append(parts, PrefixRule(prefix))
	}
	return strings.Join(parts, ",")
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
