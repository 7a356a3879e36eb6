// Package docs embeds the pages of the manual that `tarn runbook` prints.
package docs

import (
	"embed"
	"strings"
)

//go:embed operate/operations.md operate/alerts.md operate/hosts.md operate/data.md operate/servers.md operate/backup.md
//go:embed use/lost.md use/getting-data-back.md use/backups.md use/second-pool.md use/offsite.md start/two-servers.md
var pages embed.FS

// Runbooks returns the Markdown text of the operating procedures that need no real servers. Tests run their command
// blocks in this order.
func Runbooks() []string {
	return []string{
		page("operate/operations.md"), page("operate/alerts.md"), page("operate/hosts.md"),
		part("operate/servers.md", "Lost quorum", ""), page("operate/data.md"),
		part("operate/servers.md", "Upgrade", "Lost quorum"), page("operate/backup.md"),
	}
}

// Guides returns the Markdown text of the other procedures for an emergency. The tests of the package's installation run
// their commands.
func Guides() []string {
	return []string{
		"#" + page("use/lost.md"), // its title becomes a section
		part("operate/servers.md", "Adding a pool", "Upgrade"),
		part("start/two-servers.md", "When a server dies", "A server that is mostly off"),
		part("use/getting-data-back.md", "A lost file", "Which states there are"),
		part("use/getting-data-back.md", "Taking the whole share back", ""),
		part("use/backups.md", "Get it back", "Consistent states"),
		part("use/second-pool.md", "When the first pool dies", "Limits"),
		part("use/offsite.md", "Getting files without home", "Limits"),
	}
}

func page(name string) string {
	text, _ := pages.ReadFile(name) // a test finds a missing page
	return string(text)
}

// part returns the text of a page from one heading up to another, or to its end.
func part(name, from, to string) string {
	_, text, _ := strings.Cut(page(name), "\n## "+from+"\n")
	text, _, _ = strings.Cut(text, "## "+to+"\n")
	return "## " + from + "\n" + text
}
