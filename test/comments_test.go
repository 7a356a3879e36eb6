package test

import (
	"go/parser"
	"go/token"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// vague are pronouns that usually stand in a comment where the name of a thing belongs.
var vague = regexp.MustCompile(`(?i)\b(what|whoever|nobody|somebody)\b`)

// TestCommentsNameThings allows fewer than 4 vague pronouns in 1,000 words of a package's comments.
// A small package may have one.
func TestCommentsNameThings(t *testing.T) {
	words, found := map[string]int{}, map[string]int{}
	for _, path := range goFiles(t) {
		if strings.HasSuffix(path, "_test.go") {
			continue
		}
		file, err := parser.ParseFile(token.NewFileSet(), path, nil, parser.ParseComments|parser.SkipObjectResolution)
		if err != nil {
			t.Fatal(err)
		}
		for _, comment := range file.Comments {
			words[filepath.Dir(path)] += len(strings.Fields(comment.Text()))
			found[filepath.Dir(path)] += len(vague.FindAllString(comment.Text(), -1))
		}
	}
	for dir, n := range found {
		if n > 1 && n*1000 >= 4*words[dir] {
			t.Errorf("%s: %d of %d words in comments match %s: name the thing instead", dir, n, words[dir], vague)
		}
	}
}
