// Package advice checks texts for people: that the commands of a problem are accepted, and that a screen has no
// internal words.
package advice

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
	"sync"

	"github.com/alecthomas/kong"

	"tarn/cmd/tarn/cli"
	"tarn/cmd/tarn/command"
	tarnv1 "tarn/proto/tarn/v1"
)

// Effect says how a command can be tried.
type Effect int

const (
	// Reads means that it changes nothing.
	Reads Effect = iota
	// HasDryRun means that it changes nothing with --dry-run.
	HasDryRun
	// Changes means that it has no dry run.
	Changes
	// IsLocal means that it works on the machine where it runs.
	IsLocal
)

// Command is a command line of tarn that a problem advises.
type Command struct {
	Args   []string
	Effect Effect
}

func (c Command) String() string { return "tarn " + strings.Join(c.Args, " ") }

var (
	word = regexp.MustCompile(`'[^']*'|\S+`)
	// placeholder matches the words that a person has to replace. Any reason will do.
	placeholder = regexp.MustCompile(`\b(HOST|POOL|ZONE|NAME|NEW|OLD|CLIENT|SHARE|TIME|DATASET)\b`)
	grammar     = sync.OnceValues(cli.Grammar)
)

// onlyNamed are the commands that sentences name as a past event.
var onlyNamed = []string{"tarn replicate", "tarn offsite take"}

// Of returns a problem's command, and the complete commands of its sentence. Those with a dry run get that flag.
func Of(p *tarnv1.Problem) (all []Command, err error) {
	lines := []string{p.GetCommand()}
	for i, span := range strings.Split(p.GetText(), "`") {
		if i%2 == 1 && !slices.Contains(lines, span) && !placeholder.MatchString(span) && !slices.Contains(onlyNamed, span) {
			lines = append(lines, span)
		}
	}
	for _, line := range lines {
		if rest, isTarn := strings.CutPrefix(line, "tarn "); isTarn {
			c, err := parse(rest)
			if err != nil {
				return nil, fmt.Errorf("%s advises `%s`: %w", p.GetKind(), line, err)
			}
			all = append(all, c)
		}
	}
	return all, nil
}

func parse(line string) (c Command, err error) {
	for _, w := range word.FindAllString(line, -1) {
		c.Args = append(c.Args, strings.Trim(w, "'"))
	}
	verb, err := verbOf(c.Args)
	switch {
	case err != nil:
	case slices.Contains([]string{"doctor", "setup", "pki"}, c.Args[0]) || slices.Equal(c.Args, []string{"offsite", "list"}):
		c.Effect = IsLocal
	case slices.Contains([]string{"list", "show", "status", "runbook", "history"}, verb.Name):
		c.Effect = Reads
	case slices.ContainsFunc(verb.Flags, func(f *kong.Flag) bool { return f.Name == "dry-run" }):
		c.Args, c.Effect = append(slices.DeleteFunc(c.Args, func(a string) bool { return a == "--dry-run" }), "--dry-run"), HasDryRun
	default:
		c.Effect = Changes
	}
	return c, err
}

func verbOf(args []string) (*kong.Node, error) {
	app, err := grammar()
	if err != nil {
		return nil, err
	}
	node := app.Node
	for ; !node.Leaf(); args = args[1:] {
		i := slices.IndexFunc(node.Children, func(n *kong.Node) bool { return len(args) > 0 && n.Name == args[0] })
		if i < 0 {
			return nil, fmt.Errorf("%q has no such command", node.Name)
		}
		node = node.Children[i]
	}
	return node, nil
}

// IsRefusal reports whether a command has ended with a refusal. A failover that leaves only some shares behind is none, nor
// is a takeover that gives the cluster a leader, or the lack of an answer. Nor is a dataset in the way of a new copy: only
// the dry run asks its host, and it names the remedy.
func IsRefusal(code int, output string) bool {
	helps := strings.Contains(output, "Force takes over") || strings.Contains(output, "the control plane would go on without")
	isPartial := code == command.ExitRefused && helps && strings.Contains(output, "would not be taken over")
	inTheWay := strings.Contains(output, "and cannot become the copy") && strings.Contains(output, "`zfs rename ")
	return !slices.Contains([]int{command.ExitOK, command.ExitUnavailable, command.ExitInterrupted}, code) && !isPartial && !inTheWay
}
