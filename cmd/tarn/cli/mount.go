package cli

import (
	"strings"
	"unicode"

	tarnv1 "tarn/proto/tarn/v1"
)

func locationsText(locations []*tarnv1.ExportLocation) string {
	return eachLocation(locations, (*tarnv1.ExportLocation).GetPath)
}

func mountsText(locations []*tarnv1.ExportLocation) string {
	return eachLocation(locations, mountText)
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

// mountText returns the command that mounts an export location. It returns "" if the host reports no
// mount options, for example because it does not export the share over NFS.
func mountText(l *tarnv1.ExportLocation) string {
	if l.MountOptions == nil {
		return ""
	}
	command := "mount -t nfs "
	if options := l.GetMountOptions(); options != "" {
		command += "-o " + options + " "
	}
	return command + shellWord(l.GetPath()) + " /mnt"
}

// shellWord quotes s for a POSIX shell unless it consists of safe characters only.
func shellWord(s string) string {
	plain := func(r rune) bool {
		return unicode.IsLetter(r) || unicode.IsDigit(r) || strings.ContainsRune("@%+:,./_-", r)
	}
	if s != "" && !strings.ContainsFunc(s, func(r rune) bool { return !plain(r) }) {
		return s
	}
	return "'" + strings.ReplaceAll(s, "'", `'\''`) + "'"
}
