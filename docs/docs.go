// Package docs embeds the pages of the manual that `tarn runbook` prints.
package docs

import _ "embed"

var (
	//go:embed operate/operations.md
	operations string
	//go:embed operate/alerts.md
	alerts string
	//go:embed operate/hosts.md
	hosts string
	//go:embed operate/quorum.md
	quorum string
	//go:embed operate/data.md
	data string
	//go:embed operate/maintenance.md
	maintenance string
	//go:embed operate/backup.md
	backup string
)

// Runbooks returns the Markdown text of each page of operating procedures. Tests run the pages'
// command blocks in this order.
func Runbooks() []string {
	return []string{operations, alerts, hosts, quorum, data, maintenance, backup}
}
