package cli

import (
	"fmt"
	"strings"

	"tarn/controlplane/problem"
	"tarn/docs"
)

type runbookCmd struct {
	Topic []string `arg:"" optional:"" help:"An alert, a kind of problem, or another heading of the manual; a list of them if left out."`
}

// Run needs no cluster: it is for the night in which there is none.
func (c *runbookCmd) Run(a *app) error {
	wanted := anchor(strings.Join(c.Topic, " "))
	for _, k := range problem.Kinds() {
		if wanted == k.Name() {
			wanted = anchor(k.Runbook)
		}
	}
	var headings []string
	for _, section := range sections(docs.Operations) {
		heading, _, _ := strings.Cut(section, "\n")
		heading = strings.TrimLeft(heading, "# ")
		if wanted != "" && anchor(heading) == wanted {
			fmt.Fprintln(a.stdout, strings.TrimSpace(section))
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

// anchor is how links name a heading.
func anchor(heading string) string {
	return strings.ReplaceAll(strings.ToLower(strings.TrimLeft(heading, "#")), " ", "-")
}

// sections are the parts of a page below its title, each from its heading to the next one.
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
