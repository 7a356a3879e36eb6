package reference

import (
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/alecthomas/kong"
)

func model(t *testing.T) *kong.Application {
	t.Helper()
	var grammar struct {
		Share struct {
			List struct {
				Name   string `arg:"" help:".zfs is a 'name' → a|b."`
				Sort   string `default:"size" aliases:"order" help:"Sort key."`
				Secret bool   `hidden:""`
			} `cmd:"" help:"List shares."`
		} `cmd:"" help:"File shares."`
		Secret struct{} `cmd:"" hidden:""`
	}
	parser, err := kong.New(&grammar, kong.Name("tarn"), kong.Description("Replicates shares."))
	if err != nil {
		t.Fatal(err)
	}
	return parser.Model
}

func checkPage(t *testing.T, page string, wants ...string) {
	t.Helper()
	for _, want := range wants {
		if !strings.Contains(page, want) {
			t.Errorf("%q is missing in:\n%s", want, page)
		}
	}
	if strings.Contains(page, "secret") {
		t.Errorf("a hidden command or flag is in:\n%s", page)
	}
}

func TestManPages(t *testing.T) {
	pages := ManPages(model(t), "2026-01-02")
	if names := slices.Sorted(maps.Keys(pages)); !slices.Equal(names, []string{"tarn-share.1", "tarn.1"}) {
		t.Fatalf("pages: %v", names)
	}
	checkPage(t, pages["tarn.1"], `.TH "TARN" 1 "2026-01-02"`, `\fBtarn\-share\fR(1)`)
	checkPage(t, pages["tarn-share.1"], `tarn\-share \- File shares`, `\-\-sort`, "\n"+`\&.zfs is a \(aqname\(aq \[u2192] a|b.`)
	if got := escape(`a\fB`); got != `a\efB` {
		t.Errorf("a backslash becomes %s", got)
	}
}

func TestMarkdown(t *testing.T) {
	checkPage(t, Markdown(model(t)), "[list](#tarn-share-list)", "\n### tarn share list\n", "tarn share list <name> [flags]",
		`a\|b`, `Sort key. Default: "size". Alias: --order.`)
}

func TestCommonFlagIsDescribedOnce(t *testing.T) {
	type usual struct {
		Name string `arg:"" help:"The share."`
		Yes  bool   `help:"Do not ask."`
	}
	type other struct {
		Yes bool `help:"Really destroy it."`
	}
	var grammar struct {
		A, B, C    other `cmd:""`
		D, E, F, G usual `cmd:""`
	}
	parser, err := kong.New(&grammar, kong.Name("tarn"))
	if err != nil {
		t.Fatal(err)
	}
	page := Markdown(parser.Model)
	for text, want := range map[string]int{"Do not ask.": 1, "(#common-flags): `--yes`.": 4, "Really destroy it.": 3, "The share.": 4} {
		if got := strings.Count(page, text); got != want {
			t.Errorf("%q stands %d times, not %d, in:\n%s", text, got, want, page)
		}
	}
	checkPage(t, ManPages(parser.Model, "")["tarn-d.1"], "Do not ask.")
}
