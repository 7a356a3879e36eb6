package reference

import (
	"fmt"
	"maps"
	"slices"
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

const commonFlagsHeader = `
## Common flags

Several commands share these flags. Each command names the ones that it accepts.
`

// several is the number of commands that must share a flag to make it common.
const several = 3

var markdownEscaper = strings.NewReplacer(`\`, `\\`, "|", `\|`, "<", `\<`, "[", `\[`, "*", `\*`, "`", "\\`")

// Markdown returns the reference of all commands as one page.
func Markdown(app *kong.Application) string {
	var b strings.Builder
	b.WriteString(markdownHeader)
	writeCommandTable(&b, app.Node)
	b.WriteString("\n## Global flags\n")
	writeOptionTable(&b, options(app.Node))
	common := commonFlags(app.Node)
	b.WriteString(commonFlagsHeader)
	writeOptionTable(&b, common)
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
		writeCommandOptions(&b, node, common)
	}
	return b.String()
}

// commonFlags returns the flags that several commands declare with the same syntax and help, sorted
// by name. A command names such a flag by its syntax, so only the most frequent help of each counts.
func commonFlags(root *kong.Node) []option {
	uses, common := map[option]int{}, map[string]option{}
	for _, node := range descendants(root) {
		for _, o := range options(node)[len(node.Positional):] {
			if uses[o]++; uses[o] >= several && uses[o] > uses[common[o.syntax]] {
				common[o.syntax] = o
			}
		}
	}
	long := func(o option) string { return o.syntax[strings.Index(o.syntax, "--"):] }
	return slices.SortedFunc(maps.Values(common), func(a, b option) int { return strings.Compare(long(a), long(b)) })
}

// writeCommandOptions describes the arguments and flags of a command, but only names the common ones.
func writeCommandOptions(b *strings.Builder, node *kong.Node, common []option) {
	var own []option
	var names []string
	for _, o := range options(node) {
		if slices.Contains(common, o) {
			names = append(names, "`"+o.syntax+"`")
		} else {
			own = append(own, o)
		}
	}
	writeOptionTable(b, own)
	if names != nil {
		fmt.Fprintf(b, "\n%s\n", wrap("[Common flags](#common-flags): "+strings.Join(names, ", ")+"."))
	}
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

func writeOptionTable(b *strings.Builder, all []option) {
	for i, o := range all {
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
