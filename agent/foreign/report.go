package foreign

import (
	"strings"
	"unicode"

	"google.golang.org/protobuf/reflect/protoreflect"

	"tarn/internal/protostrings"
	tarnv1 "tarn/proto/tarn/v1"
)

// The control plane refuses a whole report for one longer text, or for a control character.
const (
	longestPath = 2000
	longestText = 255
)

// FitReport makes the texts of w, which come from other programs' files, acceptable in a report.
func FitReport(w *tarnv1.Ways) {
	protostrings.Mend(w, func(field protoreflect.FieldDescriptor, text string) string {
		limit := longestText
		if field.Name() == "path" || field.Name() == "error" {
			limit = longestPath
		}
		text = strings.Map(func(r rune) rune {
			if unicode.IsControl(r) {
				return '?'
			}
			return r
		}, strings.ToValidUTF8(text, "?"))
		return strings.ToValidUTF8(text[:min(len(text), limit)], "")
	})
}
