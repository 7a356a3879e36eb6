package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"tarn/agent/naming"
	"tarn/cmd/tarn/command"
	tarnv1 "tarn/proto/tarn/v1"
)

// moment is the value of a TIME argument. Its Timestamp is nil if the argument was not given, or is the name of a state
// that has not been looked up yet.
type moment struct {
	*timestamppb.Timestamp
	name string
}

// stateName matches the name of a snapshot, also after its dataset or its directory.
var stateName = regexp.MustCompile(`^(?:.*[@/])?([\w.:+-]*[A-Za-z][\w.:+-]*)/?$`)

// UnmarshalText implements encoding.TextUnmarshaler.
func (m *moment) UnmarshalText(text []byte) error {
	t, err := parseMoment(string(text), time.Now())
	if name := stateName.FindSubmatch(text); errors.Is(err, errMoment) && name != nil {
		m.name = string(name[1])
		return nil
	}
	if err != nil {
		return fmt.Errorf("%q %w", text, err)
	}
	m.Timestamp = timestamppb.New(t)
	return nil
}

func (m *moment) given() bool { return m.Timestamp != nil || m.name != "" }

func (m *moment) orNow() time.Time { return cmp.Or(m.Timestamp, timestamppb.Now()).AsTime() }

// lookUp replaces the name of one of a share's states by its time.
func (m *moment) lookUp(ctx context.Context, a *app, shareID string) error {
	if m.name == "" {
		return nil
	}
	h, err := a.api.Shares.GetShareHistory(ctx, &tarnv1.GetShareHistoryRequest{Id: shareID})
	if err != nil {
		return err
	}
	m.Timestamp, err = timeOfState(h.GetStates(), m.name)
	return err
}

// timeOfState returns the time of the newest state with a name, or with that time in its name. states are oldest first.
func timeOfState(states []*tarnv1.HistoryState, name string) (*timestamppb.Timestamp, error) {
	for i, s := range slices.Backward(states) {
		if s.GetSnapshotName() != name && !naming.Means(name, s.GetName()) {
			continue
		}
		if slices.ContainsFunc(states[i+1:], func(later *tarnv1.HistoryState) bool {
			return later.GetMember() == s.GetMember() && later.GetTakenAt().AsTime().Equal(s.GetTakenAt().AsTime()) && later.GetChangedBytes() > 0
		}) {
			return nil, fail(exitRefused, "a later state is of the same second as %s, so its time does not select it", name).
				next("`tarn file restore PATH --at %s` gets its files", s.GetName())
		}
		return s.GetTakenAt(), nil
	}
	return nil, usage("%q is no state's name, and %w", name, errMoment).next("`tarn history SHARE` lists the states")
}

var errMoment = errors.New("is not a time such as '2026-12-26 14:00' (local time), 2026-12-26, yesterday, 2026-12-26T14:00:00Z or '3h ago'")

// parseMoment parses an RFC 3339 time, a date and time in the time zone of now, a date alone, "now", or a span such
// as "3h ago". The date may be "today" or "yesterday".
func parseMoment(text string, now time.Time) (time.Time, error) {
	text = strings.Join(strings.Fields(text), " ")
	if strings.EqualFold(text, "now") {
		return now, nil
	}
	if i := len(text) - len("ago"); i > 0 && strings.EqualFold(text[i:], "ago") {
		span, err := parseSpan(text[:i])
		return now.Add(-span), err
	}
	text = withDate(text, now)
	if day, err := time.Parse(time.DateOnly, text); err == nil {
		return endOfDay(day, now), nil
	}
	date, clock, _ := strings.Cut(strings.NewReplacer("UTC", "Z", "T", " ").Replace(strings.ToUpper(text)), " ")
	plain := date + " " + strings.ReplaceAll(clock, " ", "")
	for _, layout := range []string{time.DateTime, "2006-01-02 15:04"} {
		for _, zone := range []string{"Z07:00", "Z0700"} {
			if t, err := time.Parse(layout+zone, plain); err == nil {
				return t, nil
			}
		}
		if wall, err := time.Parse(layout, plain); err == nil {
			return inZone(wall, now.Location())
		}
	}
	return time.Time{}, errMoment
}

// withDate replaces a leading "today" or "yesterday" by its date.
func withDate(text string, now time.Time) string {
	word, clock, _ := strings.Cut(text, " ")
	back, ok := map[string]int{"today": 0, "yesterday": 1}[strings.ToLower(word)]
	if !ok {
		return text
	}
	y, m, d := now.Date()
	return strings.TrimSpace(time.Date(y, m, d-back, 0, 0, 0, 0, time.UTC).Format(time.DateOnly) + " " + clock)
}

// endOfDay returns the last second of a day in the time zone of now. Today ends now.
func endOfDay(day, now time.Time) time.Time {
	if day.Format(time.DateOnly) == now.Format(time.DateOnly) {
		return now
	}
	y, m, d := day.Date()
	end := time.Date(y, m, d, 23, 59, 59, 0, now.Location())
	if again := end.Add(time.Hour); again.Day() == d { // the clocks were put back at midnight
		return again
	}
	return end
}

// inZone returns the instant at which clocks in zone show the date and time of wall, which is given in
// UTC. It fails if a daylight-saving change skips or repeats that time.
func inZone(wall time.Time, zone *time.Location) (time.Time, error) {
	var found []time.Time
	for _, near := range []time.Time{wall.AddDate(0, 0, -1), wall.AddDate(0, 0, 1)} {
		_, offset := near.In(zone).Zone()
		t := wall.Add(-time.Duration(offset) * time.Second).In(zone)
		if _, there := t.Zone(); there == offset && !slices.ContainsFunc(found, t.Equal) {
			found = append(found, t)
		}
	}
	switch len(found) {
	case 0:
		return time.Time{}, errors.New("does not exist in local time: the clocks were put forward")
	case 1:
		return found[0], nil
	}
	return time.Time{}, fmt.Errorf("came twice in local time, because the clocks were put back: write %s or %s",
		found[0].Format(time.RFC3339), found[1].Format(time.RFC3339))
}

var spanPart = regexp.MustCompile(`^ ?(\d{1,6}(?:\.\d+)?) ?([A-Za-z]+) ?`)

var spanUnits = map[time.Duration][]string{
	time.Second:        {"s", "sec", "secs", "second", "seconds"},
	time.Minute:        {"m", "min", "mins", "minute", "minutes"},
	time.Hour:          {"h", "hr", "hrs", "hour", "hours"},
	24 * time.Hour:     {"d", "day", "days"},
	7 * 24 * time.Hour: {"w", "week", "weeks"},
}

// parseSpan parses durations such as "3h", "1h30m" and "2 days".
func parseSpan(text string) (time.Duration, error) {
	var hours float64
	for text != "" {
		part := spanPart.FindStringSubmatch(text)
		if part == nil {
			return 0, errMoment
		}
		unit := unitOf(part[2])
		if unit == 0 {
			return 0, fmt.Errorf("has the unit %q, which is unknown or ambiguous; write s, m for minutes, h, d or w", part[2])
		}
		n, _ := strconv.ParseFloat(part[1], 64) // spanPart has validated the number
		hours, text = hours+n*unit.Hours(), text[len(part[0]):]
	}
	if hours > 100*366*24 {
		return 0, errors.New("is more than a hundred years ago")
	}
	return time.Duration(hours * float64(time.Hour)).Round(time.Millisecond), nil
}

func unitOf(word string) time.Duration {
	for unit, words := range spanUnits {
		if word != "M" && slices.Contains(words, strings.ToLower(word)) { // M may mean months
			return unit
		}
	}
	return 0
}

// consistentFlag goes with a TIME argument.
type consistentFlag struct {
	Consistent bool `help:"Choose only among the states that tarn mark has taken."`
}

// warnIfNamed warns that the flag has nothing to choose if at is the name of a state.
func (f consistentFlag) warnIfNamed(a *command.App, at moment) {
	if f.Consistent && at.name != "" {
		a.Warn("--consistent has no effect, since --at names the state " + at.name)
	}
}
