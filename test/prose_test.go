package test

import (
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"unicode/utf8"
)

const (
	maxParagraph = 80  // words of a paragraph, a list item or a table's cell
	maxLine      = 120 // characters outside of tables and commands
)

var (
	pageLink   = regexp.MustCompile(`\]\(([^)\s]+)\)`)
	codeSpan   = regexp.MustCompile("`[^`]*`")
	notInSlug  = regexp.MustCompile(`[^\p{L}\p{N} _-]`)
	pageInCode = regexp.MustCompile(`\bdocs/[a-z0-9/-]+\.md`)
	listItem   = regexp.MustCompile(`^\s*(?:[*-]|\d+\.) `)
)

// Pages of the manual have short paragraphs and lines, and their links lead somewhere.
func TestPagesAreReadable(t *testing.T) {
	for _, path := range pages(t) {
		words, commands := 0, false
		for i, line := range strings.Split(read(t, path), "\n") {
			fence := strings.HasPrefix(line, "```")
			if commands = commands != fence; commands || fence {
				words = 0
				continue
			}
			table := strings.HasPrefix(line, "|")
			if table || listItem.MatchString(line) || strings.TrimSpace(line) == "" {
				words = 0
			}
			longest := 0
			for cell := range strings.SplitSeq(line, " | ") {
				longest = max(longest, len(strings.Fields(cell)))
			}
			if words += longest; words > maxParagraph {
				t.Errorf("%s:%d: a paragraph has more than %d words", path, i+1, maxParagraph)
			}
			if n := utf8.RuneCountInString(line); n > maxLine && !table {
				t.Errorf("%s:%d: the line has %d characters", path, i+1, n)
			}
			checkLinks(t, path, i+1, line)
		}
	}
}

// checkLinks follows the links of a line to their files and headings.
func checkLinks(t *testing.T, path string, number int, line string) {
	t.Helper()
	for _, link := range pageLink.FindAllStringSubmatch(codeSpan.ReplaceAllString(line, ""), -1) {
		if strings.Contains(link[1], "://") {
			continue
		}
		file, heading, _ := strings.Cut(link[1], "#")
		target := path
		if file != "" {
			target = filepath.Join(filepath.Dir(path), file)
		}
		if _, err := os.Stat(target); err != nil {
			t.Errorf("%s:%d: %v", path, number, err)
		} else if heading != "" && !headings(read(t, target))[heading] {
			t.Errorf("%s:%d: %s has no heading #%s", path, number, target, heading)
		}
	}
}

// What comments and messages of the program call docs/NAME.md is there.
func TestPagesNamedInCodeExist(t *testing.T) {
	for _, path := range goFiles(t) {
		for _, page := range pageInCode.FindAllString(read(t, path), -1) {
			if _, err := os.Stat(filepath.Join("..", page)); err != nil {
				t.Errorf("%s names %s: %v", path, page, err)
			}
		}
	}
}

// headings of a page, as links name them.
func headings(page string) map[string]bool {
	all := map[string]bool{}
	for line := range strings.Lines(page) {
		if text, ok := strings.CutPrefix(strings.TrimLeft(line, "#"), " "); ok && strings.HasPrefix(line, "#") {
			text = notInSlug.ReplaceAllString(strings.ToLower(strings.TrimSpace(text)), "")
			all[strings.ReplaceAll(text, " ", "-")] = true
		}
	}
	return all
}

// pages of the manual, as paths from here.
func pages(t *testing.T) []string {
	t.Helper()
	all := []string{"../README.md", "../deploy/README.md", "../CONTRIBUTING.md", "../CHANGELOG.md", "faults.md", "failing.md"}
	err := filepath.WalkDir("../docs", func(path string, _ fs.DirEntry, err error) error {
		if strings.HasSuffix(path, ".md") {
			all = append(all, path)
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return all
}

func read(t *testing.T, path string) string {
	t.Helper()
	text, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}
