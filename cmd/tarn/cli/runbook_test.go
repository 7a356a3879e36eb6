package cli

import (
	"bytes"
	"strings"
	"testing"
)

func TestRunbook(t *testing.T) {
	for _, c := range []struct {
		args []string
		code int
		want string
	}{
		{[]string{"runbook", "TarnNoLeader"}, 0, "### TarnNoLeader\n"},
		{[]string{"runbook", "lost", "host"}, 0, "tarn host failover"},
		{[]string{"runbook"}, 0, "\nLost quorum\n"},
		{[]string{"runbook"}, 0, "\nTarnNoLeader\n"},
		{[]string{"runbook", "nothing"}, exitNotFound, "`tarn runbook` lists them"},
	} {
		var out bytes.Buffer
		code := Run(t.Context(), c.args, nil, strings.NewReader(""), &out, &out)
		if code != c.code || !strings.Contains(out.String(), c.want) {
			t.Errorf("%v ended with %d:\n%s", c.args, code, out.String())
		}
	}
}

// Released builds accept these headings besides the alerts' names, and messages and scripts use them.
// Each must select exactly one section, whichever page it is on.
func TestRunbookKeepsItsHeadings(t *testing.T) {
	count := map[string]int{}
	for _, section := range runbookSections() {
		heading, _, _ := strings.Cut(section, "\n")
		heading = strings.TrimLeft(heading, "# ")
		if count[heading]++; count[heading] > 1 {
			t.Errorf("two sections are called %q", heading)
		}
		if strings.Contains(section, "\n# ") {
			t.Errorf("section %q runs into the next page", heading)
		}
	}
	for _, heading := range []string{
		"Replication", "Who may write", "Hosts and the control plane", "Fence class", "Lost host",
		"Two lives of one host", "Compromised host", "Lost zone", "Lost quorum", "Full pool", "Share without a copy",
		"Damaged data", "Divergent copy", "Upgrade", "Rotation", "Restore", "Newer than the restored state",
		"Unknown to the restored state",
	} {
		if count[heading] == 0 {
			t.Errorf("no section is called %q", heading)
		}
	}
}
