package conf

import (
	"cmp"
	"fmt"
	"path/filepath"
	"strings"
	"time"

	"tarn/internal/extraspec"
)

// OffsiteConfig configures a host that only keeps copies (docs/use/offsite.md).
type OffsiteConfig struct {
	// Enabled must be true exactly if the host's certificate has the role offsite.
	Enabled bool `toml:"enabled"`
	// Hold is how long an order of the cluster waits before it destroys anything. Default 30 days.
	Hold Span `toml:"hold"`
	// Silence is how long the cluster may be silent before the host sends a notification. Default 3 days.
	Silence Span `toml:"silence"`
}

// Span is a duration that may be written in days, as in "30d".
type Span time.Duration

// UnmarshalText implements encoding.TextUnmarshaler.
func (s *Span) UnmarshalText(text []byte) error {
	d, err := extraspec.ParseAge(strings.ToLower(strings.TrimSpace(string(text))))
	if err != nil {
		return fmt.Errorf("%q is no time such as 30d or 12h: %w", text, err)
	}
	*s = Span(d)
	return nil
}

func (o OffsiteConfig) defaults() OffsiteConfig {
	const day = Span(24 * time.Hour)
	return OffsiteConfig{Enabled: o.Enabled, Hold: cmp.Or(o.Hold, 30*day), Silence: cmp.Or(o.Silence, 3*day)}
}

func (c Config) OffsiteDir() string { return filepath.Join(c.DataDir, "offsite") }

// PaceDir is the directory of the locks with which replicas that may be away keep their pools from being ejected.
func (c Config) PaceDir() string {
	if c.Offsite.Enabled {
		return c.OffsiteDir()
	}
	return c.DataDir
}
