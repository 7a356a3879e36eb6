package main

import (
	"io/fs"
	"os"
	"path"
	"regexp"
	"strings"
	"testing"
)

func TestRewriteLinks(t *testing.T) {
	const code = "`f[T](x)`\n```go\nf[T](x)\n```\n[a](#b) [c](https://example.org/d)"
	for _, c := range []struct{ page, text, want string }{
		{"docs/use/api.md", "[b](../start/b.md#c)", "[b](../start/b.md#c)"},
		{"docs/use/api.md", "[two\nlines](../../deploy/README.md#c)", "[two\nlines](../deploying.md#c)"},
		{"docs/use/api.md", "[rules](../../metrics/)", "[rules](../../../tarn)"},
		{"docs/use/api.md", "[`agent`](../../agent)", "`agent` (in the source tree)"},
		{"docs/use/api.md", "[the code](../docs.go)", "the code (`docs/docs.go` in the source tree)"},
		{"README.md", "[a](docs/use/api.md)", "[a](use/api.md)"},
		{"deploy/README.md", "[a](examples) [b](../README.md)", "[a](examples) [b](overview.md)"},
		{"README.md", code, code},
	} {
		if got := rewriteLinks(c.page, c.text); got != c.want {
			t.Errorf("%s: %q became %q, want %q", c.page, c.text, got, c.want)
		}
	}
}

// Every link in the installed manual, and every Documentation= line of a unit, leads to a file
// that is installed.
func TestInstalledLinksLeadSomewhere(t *testing.T) {
	prefix := t.TempDir()
	if err := copyAll(os.DirFS("../../.."), prefix); err != nil {
		t.Fatal(err)
	}
	installed, links := os.DirFS(prefix), 0
	code := regexp.MustCompile("(?ms:^```.*?^```)|`[^`\n]*`")
	link := regexp.MustCompile(`\]\(([^)#:]+)[)#]|(?m:^\[.*\]: +([^#:\s]+)(?:#|$))|file:///usr/(\S+)`)
	err := fs.WalkDir(installed, ".", func(name string, entry fs.DirEntry, err error) error {
		if err != nil || entry.IsDir() || path.Ext(name) != ".md" && !strings.HasPrefix(name, "lib/systemd/") {
			return err
		}
		text, err := fs.ReadFile(installed, name)
		for _, m := range link.FindAllStringSubmatch(code.ReplaceAllString(string(text), ""), -1) {
			target, _, _ := strings.Cut(m[3], "#")
			if target == "" {
				target = path.Join(path.Dir(name), m[1]+m[2])
			}
			links++
			if _, err := fs.Stat(installed, target); err != nil {
				t.Errorf("%s links to %s, which is not installed", name, target)
			}
		}
		return err
	})
	if err != nil || links < 100 {
		t.Errorf("checked %d links: %v", links, err)
	}
}
