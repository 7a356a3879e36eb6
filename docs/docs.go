// Package docs embeds the pages of the manual that `tarn runbook` prints.
package docs

import (
	_ "embed"
	"strings"
)

var (
	//go:embed operate/operations.md
	operations string
	//go:embed operate/alerts.md
	alerts string
	//go:embed operate/hosts.md
	hosts string
	//go:embed operate/data.md
	data string
	//go:embed operate/servers.md
	servers string
	//go:embed operate/backup.md
	backup string
)

// Runbooks returns the Markdown text of each page of operating procedures. Tests run the pages'
// command blocks in this order.
//
// Of servers.md, only the sections from "Upgrade" on are runbooks. The earlier ones are a guide whose
// commands need real servers, so the tests of the package's installation run those.
func Runbooks() []string {
	upgrade, quorum := strings.Index(servers, "## Upgrade\n"), strings.Index(servers, "## Lost quorum\n")
	return []string{operations, alerts, hosts, servers[quorum:], data, servers[upgrade:quorum], backup}
}
