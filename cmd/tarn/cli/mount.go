package cli

import (
	"strings"

	"tarn/internal/display"
	tarnv1 "tarn/proto/tarn/v1"
)

func locationsText(locations []*tarnv1.ExportLocation) string {
	return eachLocation(locations, (*tarnv1.ExportLocation).GetPath)
}

func mountsText(locations []*tarnv1.ExportLocation) string {
	return eachLocation(locations, display.Mount)
}

// eachLocation returns text(l) for each export location, one per line, and skips empty results.
func eachLocation(locations []*tarnv1.ExportLocation, text func(*tarnv1.ExportLocation) string) string {
	var lines []string
	for _, l := range locations {
		if line := text(l); line != "" {
			lines = append(lines, line)
		}
	}
	return strings.Join(lines, "\n")
}
