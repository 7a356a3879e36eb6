package cli

import (
	"bytes"
	"os"
	"regexp"
	"slices"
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
		{strings.Fields("runbook newer than the backup"), 0, "## Newer than the backup\n"},
		{strings.Fields("runbook unknown to the backup"), 0, "## Unknown to the backup\n"},
		{strings.Fields("runbook restoring the control plane"), 0, "tarn restore"},
		{strings.Fields("runbook new addresses"), 0, "--address"},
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

// printedRunbook returns the output of `tarn runbook` for a name.
func printedRunbook(t *testing.T, name string) string {
	t.Helper()
	var out bytes.Buffer
	if code := Run(t.Context(), strings.Fields("runbook "+name), nil, strings.NewReader(""), &out, &out); code != 0 {
		t.Errorf("runbook %q ends with %d: %s", name, code, &out)
	}
	return out.String()
}

// Messages, alerts and scripts use the names that a release has accepted. Each keeps printing its procedure, whichever
// page that is on.
func TestRunbookKeepsItsNames(t *testing.T) {
	names, err := os.ReadFile("testdata/runbooks.list")
	if err != nil {
		t.Fatal(err)
	}
	for line := range strings.Lines(string(names)) {
		if strings.HasPrefix(line, "#") {
			continue
		}
		name, want, moved := strings.Cut(strings.TrimSpace(line), " => ")
		out := printedRunbook(t, name)
		if heading, _, _ := strings.Cut(out, "\n"); !moved && strings.TrimLeft(heading, "# ") != name {
			t.Errorf("runbook %q prints %q", name, heading)
		}
		if !strings.Contains(out, want) {
			t.Errorf("runbook %q lacks %q:\n%s", name, want, out)
		}
	}
}

func TestRunbookNamesSelectOneSection(t *testing.T) {
	all := runbookSections()
	for i, s := range all {
		if slices.ContainsFunc(all[:i], func(earlier runbookSection) bool { return earlier.isCalled(anchor(s.heading)) }) {
			t.Errorf("two sections are called %q", s.heading)
		}
		if strings.Contains(s.body, "\n# ") {
			t.Errorf("section %q runs into the next page", s.heading)
		}
	}
}

func TestRunbookPrintsSubsections(t *testing.T) {
	out := printedRunbook(t, "lost host")
	if !strings.Contains(out, "\n### Replacing a server\n") || strings.Contains(out, "\n## ") {
		t.Errorf("runbook lost host does not end with its last subsection:\n%s", out)
	}
	if out := printedRunbook(t, "newer than the backup"); strings.Contains(out, "\n#") {
		t.Errorf("a subsection runs into the next one:\n%s", out)
	}
}

// No section of the pages with procedures is left out.
func TestRunbookHasEachSectionOfItsPages(t *testing.T) {
	listed := "\n" + printedRunbook(t, "")
	for _, page := range []string{"use/lost", "operate/hosts", "operate/servers", "operate/data", "operate/backup"} {
		text, err := os.ReadFile("../../../docs/" + page + ".md")
		if err != nil {
			t.Fatal(err)
		}
		for _, heading := range regexp.MustCompile(`(?m)^##+ (.*)$`).FindAllStringSubmatch(string(text), -1) {
			if !strings.Contains(listed, "\n"+heading[1]+"\n") {
				t.Errorf("`tarn runbook` lacks %q of %s.md", heading[1], page)
			}
		}
	}
}

// A person who has lost something has no browser at hand, so each link of that table has to be a runbook.
func TestRunbookHasEachProcedureOfTheTableOfLosses(t *testing.T) {
	links := regexp.MustCompile(`#([a-z-]+)\)`).FindAllStringSubmatch(printedRunbook(t, "I lost"), -1)
	if len(links) < 10 {
		t.Fatalf("the table has only %d links", len(links))
	}
	for _, link := range links {
		if out := printedRunbook(t, link[1]); strings.Count(out, "\n") < 4 || !strings.Contains(out, "\n1. ") {
			t.Errorf("runbook %s has no numbered steps:\n%s", link[1], out)
		}
	}
}
