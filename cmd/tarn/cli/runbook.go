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

// Run prints one section of the embedded procedures with its subsections, or all headings. It makes no API call, so it
// works while the cluster is down.
func (c *runbookCmd) Run(a *app) error {
	wanted, all := anchor(strings.Join(c.Topic, " ")), runbookSections()
	if wanted == "" {
		for _, s := range all {
			if strings.TrimSpace(s.body) != "" { // otherwise it is only the title of a group of alerts
				fmt.Fprintln(a.stdout, s.heading)
			}
		}
		return nil
	}
	for _, k := range problem.Kinds() {
		if wanted == k.Name() {
			wanted = anchor(k.Runbook)
		}
	}
	i := slices.IndexFunc(all, func(s runbookSection) bool { return s.isCalled(wanted) })
	if i < 0 {
		i = slices.IndexFunc(all, func(s runbookSection) bool { return s.isCalled("a-" + wanted) })
	}
	if i < 0 {
		return fail(exitNotFound, "the manual has no section %q", strings.Join(c.Topic, " ")).next("`tarn runbook` lists them")
	}
	text := all[i].text()
	for _, s := range all[i+1:] {
		if len(s.marks) <= len(all[i].marks) {
			break
		}
		text += s.text()
	}
	fmt.Fprintln(a.stdout, strings.TrimSpace(text))
	return nil
}

// anchor returns the form of a heading that Markdown links use: lower case, without punctuation, and with hyphens for
// spaces.
func anchor(heading string) string {
	return strings.Join(strings.Fields(punctuation.ReplaceAllString(strings.ToLower(heading), "")), "-")
}

var punctuation = regexp.MustCompile(`[^\w -]`)

// runbookSection is a heading of the second or third level, and the text up to the next one.
type runbookSection struct {
	marks         string // "##" or "###"
	heading, body string
}

func (s runbookSection) isCalled(name string) bool {
	return anchor(s.heading) == name || strings.Contains(s.body, `<a id="`+name+`">`)
}

func (s runbookSection) text() string {
	return s.marks + " " + s.heading + "\n" + otherName.ReplaceAllString(s.body, "")
}

// runbookSections returns the sections of all procedures, in order. The title and introduction of a page are dropped.
func runbookSections() []runbookSection {
	var all []runbookSection
	for _, page := range docs.Procedures() {
		first := len(all)
		for line := range strings.Lines(page) {
			switch marks, heading, _ := strings.Cut(line, " "); {
			case marks == "##", marks == "###":
				all = append(all, runbookSection{marks: marks, heading: strings.TrimSpace(heading)})
			case len(all) > first:
				all[len(all)-1].body += line
			}
		}
	}
	return all
}
