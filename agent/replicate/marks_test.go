package replicate

import (
	"go/ast"
	"go/parser"
	"go/token"
	"slices"
	"strconv"
	"strings"
	"testing"

	"tarn/agent/inventory"
	"tarn/agent/naming"
	"tarn/agent/properties"
	"tarn/zfs"
)

// TestMarksAreAllListed: an engine that is told which user properties matter must be
// told of all of them.
func TestMarksAreAllListed(t *testing.T) {
	parsed, err := parser.ParseFile(token.NewFileSet(), "../naming/marks.go", nil, parser.SkipObjectResolution)
	if err != nil {
		t.Fatal(err)
	}
	want := []string{properties.Mark, properties.QuotaMark, properties.LeftQuotaMark, zfs.PropOwner, zfs.PropSystemdIgnore, zfs.PropSpared, zfs.PropRecorded, zfs.PropBarrier, zfs.PropEnclosure}
	ast.Inspect(parsed, func(n ast.Node) bool {
		if literal, ok := n.(*ast.BasicLit); ok {
			if value, _ := strconv.Unquote(literal.Value); strings.HasPrefix(value, naming.MarkPrefix) && value != naming.MarkPrefix {
				want = append(want, value)
			}
		}
		return true
	})
	slices.Sort(want)
	if got := slices.Sorted(slices.Values(inventory.UserProperties())); !slices.Equal(got, want) {
		t.Errorf("Marks has %v, want %v", got, want)
	}
}
