package cli

import (
	"slices"
	"testing"

	"github.com/alecthomas/kong"
)

func TestEveryCommandTakesOneReason(t *testing.T) {
	for _, node := range testParser(t).Model.Leaves(false) {
		flags := slices.Concat(node.AllFlags(false)...)
		if n := len(slices.DeleteFunc(flags, func(f *kong.Flag) bool { return f.Name != "reason" })); n != 1 {
			t.Errorf("%s has %d flags --reason", node.Path(), n)
		}
	}
}
