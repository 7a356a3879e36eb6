package cli

import (
	"io"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/alecthomas/kong"
)

func TestManualHasEveryVerb(t *testing.T) {
	page, err := os.ReadFile("../../../docs/reference/cli.md")
	if err != nil {
		t.Fatal(err)
	}
	parser, err := newParser(new(root), newApp(nil, nil, io.Discard, io.Discard), func(int) {})
	if err != nil {
		t.Fatal(err)
	}
	rows, word := strings.Split(string(page), "\n| `")[1:], regexp.MustCompile(`[a-z-]+`)
	for _, verb := range parser.Model.Leaves(true) {
		inRow := func(row string) bool {
			row, _, _ = strings.Cut(row, "\n")
			for n := verb; n.Type != kong.ApplicationNode; n = n.Parent {
				if !slices.Contains(word.FindAllString(row, -1), n.Name) {
					return false
				}
			}
			return true
		}
		if !slices.ContainsFunc(rows, inRow) {
			t.Errorf("docs/reference/cli.md lacks %s", verb.FullPath())
		}
	}
}
