package command

import (
	"regexp"
	"time"
)

// LocalTime formats a time in the user's zone, in a form that is valid as a TIME argument.
func LocalTime(t time.Time) string { return t.Local().Format(time.RFC3339) }

// timeWord matches an RFC 3339 time that stands as a word of a sentence, and not as a part of a name or in quotes.
var timeWord = regexp.MustCompile(`(^|[\s(])(\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d(?:Z|[+-]\d\d:\d\d))([.,:;)` + "`" + `]*(?:\s|$))`)

// LocalTimes moves the times in a sentence to the user's zone. Nodes and agents do not know that zone, and write UTC.
func LocalTimes(sentence string) string {
	return timeWord.ReplaceAllStringFunc(sentence, func(match string) string {
		part := timeWord.FindStringSubmatch(match)
		t, err := time.Parse(time.RFC3339, part[2])
		if err != nil {
			return match
		}
		return part[1] + LocalTime(t) + part[3]
	})
}

// Sentence returns a node's or an agent's text as one line for a terminal, with its times in the user's zone.
func Sentence(text string) string { return Printable(LocalTimes(text)) }
