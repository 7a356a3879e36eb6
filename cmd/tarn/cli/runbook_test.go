package cli

import (
	"bytes"
	"regexp"
	"strings"
	"testing"

	"tarn/docs"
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
		{strings.Fields("runbook newer than the backup"), 0, "## Newer than the backup\n"},
		{strings.Fields("runbook newer than the restored state"), 0, "## Newer than the backup\n"},
		{strings.Fields("runbook unknown to the backup"), 0, "## Unknown to the backup\n"},
		{strings.Fields("runbook unknown to the restored state"), 0, "## Unknown to the backup\n"},
		{strings.Fields("runbook restoring the control plane"), 0, "tarn restore"},
		{strings.Fields("runbook changing a servers address"), 0, "--address"},
		{strings.Fields("runbook I lost"), 0, "| a file or a directory |"},
		{[]string{"runbook", "nothing"}, exitNotFound, "`tarn runbook` lists them"},
	} {
		var out bytes.Buffer
		code := Run(t.Context(), c.args, nil, strings.NewReader(""), &out, &out)
		if code != c.code || !strings.Contains(out.String(), c.want) || strings.Contains(out.String(), "<a ") {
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
		"Damaged data", "Divergent copy", "Upgrade", "Rotation", "Restore", "Newer than the backup",
		"Unknown to the backup",
	} {
		if count[heading] == 0 {
			t.Errorf("no section is called %q", heading)
		}
	}
}

// Release 0.6 had other headings for two sections, and links may use their anchors.
func TestRunbookKeepsItsAnchors(t *testing.T) {
	for _, id := range []string{"newer-than-the-restored-state", "unknown-to-the-restored-state"} {
		if n := strings.Count(strings.Join(docs.Runbooks(), ""), `<a id="`+id+`"></a>`); n != 1 {
			t.Errorf("%d anchors are called %s", n, id)
		}
	}
}

// A person who has lost something has no browser at hand, so each link of that table has to be a runbook.
func TestRunbookHasEachProcedureOfTheTableOfLosses(t *testing.T) {
	table, _, _ := strings.Cut(docs.Guides()[0], "\n## ")
	links := regexp.MustCompile(`#([a-z-]+)\)`).FindAllStringSubmatch(table, -1)
	if len(links) < 10 {
		t.Fatalf("the table has only %d links", len(links))
	}
	for _, link := range links {
		var out bytes.Buffer
		if code := Run(t.Context(), []string{"runbook", link[1]}, nil, strings.NewReader(""), &out, &out); code != 0 || strings.Count(out.String(), "\n") < 4 {
			t.Errorf("runbook %s ends with %d:\n%s", link[1], code, &out)
		}
	}
}
