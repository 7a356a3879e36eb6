package reference

import (
	"fmt"
	"strings"
	"unicode"

	"github.com/alecthomas/kong"
)

// ManPages returns the roff sources of the man pages by file name: tarn.1 for the program, and
// tarn-NOUN.1 for each top-level command. date is printed in the footer and may be empty.
func ManPages(app *kong.Application, date string) map[string]string {
	pages := map[string]string{app.Name + ".1": programPage(app.Node, date)}
	for _, node := range subcommands(app.Node) {
		pages[pageName(node)+".1"] = commandPage(node, date)
	}
	return pages
}

func pageName(node *kong.Node) string { return strings.ReplaceAll(node.FullPath(), " ", "-") }

func programPage(root *kong.Node, date string) string {
	var b strings.Builder
	writeHead(&b, root, date)
	b.WriteString(".SH COMMANDS\n")
	for _, node := range subcommands(root) {
		fmt.Fprintf(&b, ".TP\n\\fB%s\\fR(1)\n%s\n", escape(pageName(node)), escape(node.Help))
	}
	b.WriteString(".SH OPTIONS\nEvery command accepts these flags.\n")
	writeOptions(&b, root)
	return b.String()
}

func commandPage(noun *kong.Node, date string) string {
	var b strings.Builder
	writeHead(&b, noun, date)
	if len(options(noun)) > 0 {
		b.WriteString(".SH OPTIONS\n")
		writeOptions(&b, noun)
	}
	for i, node := range descendants(noun) {
		if i == 0 {
			b.WriteString(".SH COMMANDS\n")
		}
		fmt.Fprintf(&b, ".SS \"%s\"\n\\fB%s\\fR\n.PP\n%s\n", escape(node.FullPath()), escape(synopsis(node)), escape(node.Help))
		writeExamples(&b, node)
		writeOptions(&b, node)
	}
	fmt.Fprintf(&b, ".SH \"SEE ALSO\"\n\\fB%s\\fR(1) lists the global flags and the exit codes.\n", escape(noun.Parent.Name))
	return b.String()
}

// writeHead writes the title and the sections NAME, SYNOPSIS and DESCRIPTION.
func writeHead(b *strings.Builder, node *kong.Node, date string) {
	name := pageName(node)
	program, _, _ := strings.Cut(node.FullPath(), " ")
	summary, _, _ := strings.Cut(node.Help, "\n")
	summary, _, _ = strings.Cut(summary, ". ")
	fmt.Fprintf(b, ".TH \"%s\" 1 \"%s\" \"%s\" \"User Commands\"\n.nh\n.ad l\n", escape(strings.ToUpper(name)), date, escape(program))
	fmt.Fprintf(b, ".SH NAME\n%s \\- %s\n", escape(name), escape(strings.TrimSuffix(summary, ".")))
	fmt.Fprintf(b, ".SH SYNOPSIS\n\\fB%s\\fR\n.SH DESCRIPTION\n", escape(synopsis(node)))
	for i, line := range strings.FieldsFunc(node.Help, func(r rune) bool { return r == '\n' }) {
		if i > 0 {
			b.WriteString(".PP\n")
		}
		b.WriteString(escape(line) + "\n")
	}
	writeExamples(b, node)
}

func writeExamples(b *strings.Builder, node *kong.Node) {
	for _, line := range exampleLines(node) {
		command, comment, _ := strings.Cut(line, "  # ")
		fmt.Fprintf(b, ".TP\n\\fB%s\\fR\n%s\\&\n", escape(strings.TrimSpace(command)), escape(comment))
	}
}

func writeOptions(b *strings.Builder, node *kong.Node) {
	for _, o := range options(node) {
		fmt.Fprintf(b, ".TP\n\\fB%s\\fR\n%s\n", escape(o.syntax), escape(o.help))
	}
}

// roffEscapes replaces the characters that roff would interpret, or typeset as other glyphs that
// cannot be pasted into a shell.
var roffEscapes = map[rune]string{
	'\\': `\e`, '-': `\-`, '\'': `\(aq`, '"': `\(dq`, '`': `\(ga`, '^': `\(ha`, '~': `\(ti`, '\n': " ",
}

// escape returns text as one line of ASCII that roff prints literally.
func escape(text string) string {
	var b strings.Builder
	if strings.HasPrefix(text, ".") {
		b.WriteString(`\&`) // a leading dot would start a request
	}
	for _, r := range text {
		switch escaped, special := roffEscapes[r]; {
		case special:
			b.WriteString(escaped)
		case r > unicode.MaxASCII:
			fmt.Fprintf(&b, `\[u%04X]`, r)
		default:
			b.WriteRune(r)
		}
	}
	return b.String()
}
