package mounts

import (
	"os"
	"path"
	"slices"
	"strings"
)

// FstabFile lists the mounts of a boot.
const FstabFile = "/etc/fstab"

// FstabLine is one line of an fstab(5).
type FstabLine struct {
	// Number counts from 1.
	Number      int
	Source, Dir string
	Options     []string
}

// Has reports whether the line has one of the options.
func (l FstabLine) Has(options ...string) bool {
	return slices.ContainsFunc(l.Options, func(o string) bool { return slices.Contains(options, o) })
}

// BindsAtBoot reports whether the line makes a bind mount without being asked.
func (l FstabLine) BindsAtBoot() bool {
	return l.Has("bind", "rbind") && !l.Has("noauto") && path.IsAbs(l.Source) && path.IsAbs(l.Dir)
}

// StopsBoot reports whether a boot ends in emergency mode if the line fails (systemd.mount(5)).
func (l FstabLine) StopsBoot() bool { return !l.Has("noauto", "nofail", "x-systemd.automount") }

// ReadFstab returns the lines of a file, or none if it cannot be read.
func ReadFstab(file string) []FstabLine {
	text, _ := os.ReadFile(file) // a host may have none
	return ParseFstab(string(text))
}

// ParseFstab reads the text of an fstab.
func ParseFstab(text string) (all []FstabLine) {
	for i, line := range strings.Split(text, "\n") {
		fields := append(strings.Fields(line), "", "", "", "")
		if fields[0] != "" && fields[0][0] != '#' {
			all = append(all, FstabLine{
				Number: i + 1, Source: path.Clean(Unescape(fields[0])), Dir: path.Clean(Unescape(fields[1])), Options: strings.Split(fields[3], ","),
			})
		}
	}
	return all
}
