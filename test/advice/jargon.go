package advice

import (
	"regexp"
	"slices"
	"strings"

	"tarn/internal/display"
	tarnv1 "tarn/proto/tarn/v1"
)

var (
	// technical matches the words that are to be typed or copied as they are: paths, keys with values, the id in
	// a record's own row, and the kinds of problems, which `tarn check` prints for `tarn runbook`.
	technical = regexp.MustCompile(`(?m)\S*(/\S*/|=|tarn[:.-])\S*|^id +\S+$|^(critical|warning) \w+:`)
	jargon    = regexp.MustCompile(`\b[A-Za-z]+(_[A-Za-z]+)+\b|(?i:\bepoch\b)|\b(ACTION|DETAIL)\b|\bRpo\b|[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}`)
)

// Jargon returns the enums, names of fields, codes, epochs and ids in a text for people.
func Jargon(text string) []string {
	found := jargon.FindAllString(technical.ReplaceAllString(text, ""), -1)
	slices.Sort(found)
	return slices.DeleteFunc(slices.Compact(found), isPublic)
}

// isPublic reports whether the manual teaches a word: it is a state of Manila.
func isPublic(word string) bool {
	upper := strings.ToUpper(word)
	_, isStatus := tarnv1.Status_value[display.EnumPrefix(tarnv1.Status(0))+upper]
	_, isState := tarnv1.ReplicaState_value[display.EnumPrefix(tarnv1.ReplicaState(0))+upper]
	return word != upper && (isStatus || isState || strings.HasPrefix(word, "queued_to_"))
}
