package extraspec

import (
	"errors"
	"slices"
	"strings"
	"time"
)

// DefaultVerifyPeriod is the time between two comparisons of a copy without tarn:verify.
const DefaultVerifyPeriod = 90 * 24 * time.Hour

// VerifyPeriod returns tarn:verify. 0 means off. An invalid value counts as absent.
func VerifyPeriod(specs map[string]string) time.Duration {
	if text, set := specs[VerifyKey]; set {
		if period, err := parseVerify(text); err == nil {
			return period
		}
	}
	return DefaultVerifyPeriod
}

var errVerify = errors.New("must be off, or a duration of at least 1h, such as 30d, 2w or 1y")

func parseVerify(text string) (time.Duration, error) {
	text = strings.ToLower(strings.TrimSpace(text))
	if slices.Contains([]string{"off", "never"}, text) {
		return 0, nil
	}
	if period, err := ParseAge(text); err == nil && period >= time.Hour {
		return period, nil
	}
	return 0, errVerify
}
