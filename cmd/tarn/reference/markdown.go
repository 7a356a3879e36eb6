package reference

import (
	"fmt"
	"strings"

	"github.com/alecthomas/kong"
)

// lineWidth is the manual's limit for a line of prose.
const lineWidth = 120

const markdownHeader = `# Commands

<!-- Generated from the parser: go test ./cmd/tarn/cli -run TestCommandReferenceIsCurrent -update -->

This page lists every command with its arguments and flags. ` + "`--help`" + ` and the man pages show the same texts.
[cli.md](cli.md) has the conventions that all commands follow.
`

var markdownEscaper = strings.NewReplacer(`\`, `\\`, "|", `\|`, "<", `\<`, "[", `\[`, "*", `\*`, "`", "\\`")

// Markdown returns the reference of all commands as one page.
func Markdown(app *kong.Application) string {
	var b strings.Builder
	b.WriteString(markdownHeader)
	writeCommandTable(&b, app.Node)
	b.WriteString("\n## Global flags\n")
	writeOptionTable(&b, app.Node)
	for _, node := range descendants(app.Node) {
		level := "###"
		if node.Parent == app.Node {
			level = "##"
		}
		fmt.Fprintf(&b, "\n%s %s\n\n%s\n", level, node.FullPath(), wrap(markdownEscaper.Replace(node.Help)))
		if len(node.Children) == 0 {
			fmt.Fprintf(&b, "\n```\n%s\n```\n", synopsis(node))
		}
		if lines := exampleLines(node); lines != nil {
			fmt.Fprintf(&b, "\nExamples:\n\n```\n%s\n```\n", strings.Join(lines, "\n"))
		}
		writeCommandTable(&b, node)
		writeOptionTable(&b, node)
	}
	return b.String()
}

func writeCommandTable(b *strings.Builder, node *kong.Node) {
	for i, child := range subcommands(node) {
		if i == 0 {
			b.WriteString("\n| command | purpose |\n|---|---|\n")
		}
		anchor := strings.ReplaceAll(child.FullPath(), " ", "-")
		fmt.Fprintf(b, "| [%s](#%s) | %s |\n", child.Name, anchor, markdownEscaper.Replace(child.Help))
	}
}

func writeOptionTable(b *strings.Builder, node *kong.Node) {
	for i, o := range options(node) {
		if i == 0 {
			b.WriteString("\n| argument or flag | meaning |\n|---|---|\n")
		}
		fmt.Fprintf(b, "| `%s` | %s |\n", o.syntax, markdownEscaper.Replace(o.help))
	}
}

// wrap breaks text between words into lines of at most lineWidth bytes.
func wrap(text string) string {
	var lines []string
	for word := range strings.FieldsSeq(text) {
		if last := len(lines) - 1; last >= 0 && len(lines[last])+1+len(word) <= lineWidth {
			lines[last] += " " + word
		} else {
			lines = append(lines, word)
		}
	}
	return strings.Join(lines, "\n")
}
