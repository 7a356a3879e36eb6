package cli

import (
	"fmt"
	"regexp"
	"slices"
	"strings"

	"tarn/controlplane/problem"
	"tarn/docs"
)

type runbookCmd struct {
	Topic []string `arg:"" optional:"" help:"Name of an alert, of a kind of problem, or of a procedure. Without it, all names are listed."`
}

// otherName matches the line that gives a section a further name, for links and for this command.
var otherName = regexp.MustCompile(`(?m)^<a id=".*"></a>\n`)

// Run prints one section of the embedded runbooks, or all headings. It makes no API call, so it
// works while the cluster is down.
func (c *runbookCmd) Run(a *app) error {
	wanted := anchor(strings.Join(c.Topic, " "))
	for _, k := range problem.Kinds() {
		if wanted == k.Name() {
			wanted = anchor(k.Runbook)
		}
	}
	var headings []string
	for _, section := range runbookSections() {
		heading, body, _ := strings.Cut(section, "\n")
		if strings.TrimSpace(body) == "" && wanted == "" {
			continue // only the title of a group of alerts
		}
		heading = strings.TrimLeft(heading, "# ")
		if wanted != "" && (anchor(heading) == wanted || strings.Contains(body, `<a id="`+wanted+`">`)) {
			fmt.Fprintln(a.stdout, strings.TrimSpace(otherName.ReplaceAllString(section, "")))
			return nil
		}
		headings = append(headings, heading)
	}
	if wanted != "" {
		return fail(exitNotFound, "the manual has no section %q", strings.Join(c.Topic, " ")).next("`tarn runbook` lists them")
	}
	fmt.Fprintln(a.stdout, strings.Join(headings, "\n"))
	return nil
}

// anchor returns the form of a heading that Markdown links use: lower case, without punctuation, and with hyphens for
// spaces.
func anchor(heading string) string {
	return strings.Join(strings.Fields(punctuation.ReplaceAllString(strings.ToLower(heading), "")), "-")
}

var punctuation = regexp.MustCompile(`[^\w -]`)

// runbookSections returns the sections of all runbook pages, in order.
func runbookSections() []string {
	var all []string
	for _, page := range slices.Concat(docs.Runbooks(), docs.Guides()) {
		all = append(all, sections(page)...)
	}
	return all
}

// sections splits a page at its second- and third-level headings. Each section includes its heading;
// the page's title and introduction are dropped.
func sections(page string) []string {
	var all []string
	for line := range strings.Lines(page) {
		switch {
		case strings.HasPrefix(line, "## "), strings.HasPrefix(line, "### "):
			all = append(all, line)
		case len(all) > 0:
			all[len(all)-1] += line
		}
	}
	return all
}
