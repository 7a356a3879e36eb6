// Package docs embeds the pages of the manual that `tarn runbook` prints.
package docs

import (
	"embed"
	"regexp"
	"strings"
)

//go:embed operate/alerts.md operate/hosts.md operate/data.md operate/servers.md operate/backup.md
//go:embed use/lost.md use/getting-data-back.md use/backups.md use/second-pool.md use/offsite.md
//go:embed start/two-servers.md start/upgrade.md
var pages embed.FS

const lost = "use/lost.md"

// Procedures returns the Markdown text of all that `tarn runbook` prints, in the order of its list.
func Procedures() []string {
	return []string{
		titled(lost),
		section("start/two-servers.md", "When a server dies"),
		section("use/getting-data-back.md", "A lost file"),
		section("use/getting-data-back.md", "Taking the whole share back"),
		section("use/getting-data-back.md", "After a mistaken `zfs rollback`"),
		section("use/backups.md", "Get it back"),
		section("use/second-pool.md", "When the first pool dies"),
		section("use/offsite.md", "Getting files without home"),
		section("use/offsite.md", "Getting one share or member back"),
		section("use/offsite.md", "When home is lost"),
		titled("start/upgrade.md"),
		page("operate/servers.md"), page("operate/hosts.md"), page("operate/data.md"), page("operate/backup.md"),
		page("operate/alerts.md"),
	}
}

// Runbooks returns those procedures that need no real servers. Tests run their command blocks in this order. The tests
// of the package's installation run the commands of the others.
func Runbooks() []string {
	lostHost, _, _ := strings.Cut(section(lost, "Lost host"), "### Replacing a server\n")
	return []string{
		page("operate/alerts.md"), page("operate/hosts.md"), lostHost, section(lost, "Lost zone"),
		section(lost, "Lost quorum"), page("operate/data.md"), titled("start/upgrade.md"),
		section("operate/servers.md", "Rotation"), page("operate/backup.md"), section(lost, "Newer than the backup"),
		section(lost, "Unknown to the backup"), section(lost, "Restoring without the package"),
	}
}

func page(name string) string {
	text, _ := pages.ReadFile(name) // a test finds a missing page
	return string(text)
}

// titled returns a page whose title has become the heading of a section.
func titled(name string) string { return "#" + page(name) }

var headingLine = regexp.MustCompile(`(?m)^(##+) (.*)\n`)

// section returns a heading of a page with its text and its subsections, or "" if the page has no such heading.
func section(name, heading string) string {
	text, start, level := page(name), 0, 0
	for _, at := range headingLine.FindAllStringSubmatchIndex(text, -1) {
		switch marks := at[3] - at[2]; {
		case level == 0 && text[at[4]:at[5]] == heading:
			start, level = at[0], marks
		case marks <= level:
			return text[start:at[0]]
		}
	}
	if level == 0 {
		return ""
	}
	return text[start:]
}
