package reference

import (
	"slices"
	"strings"

	"github.com/alecthomas/kong"
)

// option describes one positional argument or flag.
type option struct{ syntax, help string }

// subcommands returns the visible children of node.
func subcommands(node *kong.Node) []*kong.Node {
	return slices.DeleteFunc(slices.Clone(node.Children), func(n *kong.Node) bool { return n.Hidden })
}

// descendants returns the visible commands below node, each followed by its own descendants.
func descendants(node *kong.Node) []*kong.Node {
	var all []*kong.Node
	for _, child := range subcommands(node) {
		all = append(append(all, child), descendants(child)...)
	}
	return all
}

// synopsis returns the usage line of a command, with its required flags.
func synopsis(node *kong.Node) string {
	words := []string{node.FullPath()}
	switch {
	case node.DefaultCmd != nil:
		words = append(words, "[<command>]")
	case len(node.Children) > 0:
		words = append(words, "<command>")
	}
	for _, arg := range node.Positional {
		words = append(words, arg.Summary())
	}
	for _, flag := range node.Flags {
		if flag.Required {
			words = append(words, flag.Summary())
		}
	}
	return strings.Join(append(words, "[flags]"), " ")
}

// exampleLines returns the examples in the help of a command, which are its indented lines.
func exampleLines(node *kong.Node) (lines []string) {
	for line := range strings.SplitSeq(node.Detail, "\n") {
		if example, ok := strings.CutPrefix(line, "  "); ok {
			lines = append(lines, example)
		}
	}
	return lines
}

// options returns the arguments and visible flags that node itself declares.
func options(node *kong.Node) []option {
	var all []option
	for _, arg := range node.Positional {
		all = append(all, option{arg.Summary(), arg.Help})
	}
	for _, flag := range node.Flags {
		if !flag.Hidden {
			all = append(all, option{flagSyntax(flag), flagHelp(flag)})
		}
	}
	return all
}

func flagSyntax(flag *kong.Flag) string {
	if flag.Tag.Negatable != "" {
		return "--[no-]" + flag.Name
	}
	return flag.String()
}

// flagHelp returns the help text of a flag, followed by its default, aliases and environment variables.
func flagHelp(flag *kong.Flag) string {
	help := flag.OrigHelp
	if strings.Contains(help, "${") {
		help = flag.Help // with the variables expanded
	}
	if flag.Required {
		help += " Required."
	}
	if flag.Default != "" {
		help += ` Default: "` + flag.Default + `".`
	}
	if len(flag.Aliases) > 0 {
		help += " Alias: --" + strings.Join(flag.Aliases, ", --") + "."
	}
	if len(flag.Envs) > 0 {
		help += " Environment: " + strings.Join(flag.Envs, ", ") + "."
	}
	return help
}
