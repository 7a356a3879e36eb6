package main

import (
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

const root = "../.."

// allTests lists the tests, fuzz targets and examples of the tree. Their packages are written as ./DIR.
func allTests(t *testing.T) (all []testID) {
	t.Helper()
	isTest := regexp.MustCompile(`^(Test|Fuzz|Example)`)
	err := fs.WalkDir(os.DirFS(root), ".", func(path string, _ fs.DirEntry, err error) error {
		if err != nil || !strings.HasSuffix(path, "_test.go") {
			return err
		}
		file, err := parser.ParseFile(token.NewFileSet(), filepath.Join(root, path), nil, parser.SkipObjectResolution)
		if err != nil {
			return err
		}
		for _, decl := range file.Decls {
			if f, ok := decl.(*ast.FuncDecl); ok && f.Recv == nil && isTest.MatchString(f.Name.Name) && f.Name.Name != "TestMain" {
				all = append(all, testID{"./" + filepath.Dir(path), f.Name.Name})
			}
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	return all
}

func among(patterns, pkg string) bool {
	return slices.ContainsFunc(strings.Fields(patterns), func(p string) bool {
		dir, below := strings.CutSuffix(p, "/...")
		return pkg == dir || below && strings.HasPrefix(pkg, dir+"/")
	})
}

func matches(names string, t testID) bool {
	return regexp.MustCompile(whole(names)).MatchString(t.name)
}

func (s step) selects(t testID) bool {
	return among(s.packages, t.pkg) && !among(s.except, t.pkg) && (s.run == "" || matches(s.run, t)) && !regexp.MustCompile(s.skipped()).MatchString(t.name)
}

func (r kernelRow) selects(t testID) bool {
	top, _, _ := strings.Cut(r.run, "/")
	return r.pkg == t.pkg && regexp.MustCompile(top).MatchString(t.name)
}

// Steps with -short do not count, since a test may skip there. In all others a skip is a failure.
func TestEveryTestIsInTheGateOrASuite(t *testing.T) {
	rows, err := kernelRows(root)
	if err != nil {
		t.Fatal(err)
	}
	var full []step
	for _, s := range append([]suite{gate}, suites...) {
		full = append(full, slices.DeleteFunc(slices.Clone(s.steps), func(st step) bool { return st.short })...)
	}
	for _, test := range allTests(t) {
		switch {
		case slices.ContainsFunc(full, func(s step) bool { return s.selects(test) }):
		case slices.ContainsFunc(rows, func(r kernelRow) bool { return r.selects(test) }):
		case matches(strings.Join(slices.Concat(measurements, parts), "|"), test):
		default:
			t.Errorf("%s is in no step of test/suites/table.go, and in no row of %s", test, kernelTable)
		}
	}
}

// A renamed test must not leave its step unnoticed.
func TestEveryNameOfTheTableIsATest(t *testing.T) {
	tests, names := allTests(t), slices.Concat(kernelOnly, measurements, parts)
	for _, s := range append([]suite{gate}, suites...) {
		for _, st := range s.steps {
			names = append(names, strings.Split(st.run+"|"+st.skip, "|")...)
		}
	}
	slices.Sort(names)
	for _, name := range slices.Compact(names) {
		named := regexp.MustCompile(whole(name))
		if name != "" && !slices.ContainsFunc(tests, func(test testID) bool { return named.MatchString(test.name) }) {
			t.Errorf("no test matches %s", name)
		}
	}
}

func TestDirectoriesNeedSuitesThatExist(t *testing.T) {
	all, err := allSuites(root)
	if err != nil {
		t.Fatal(err)
	}
	for _, r := range risks {
		if _, err := find(all, strings.Fields(basics+" "+r.suites)); err != nil {
			t.Errorf("%s: %v", r.name, err)
		}
		for dir := range strings.FieldsSeq(r.dirs) {
			if _, err := os.Stat(filepath.Join(root, dir)); err != nil {
				t.Errorf("%s: %v", r.name, err)
			}
		}
	}
	page, err := os.ReadFile(filepath.Join(root, "docs/internals/testing.md"))
	if err != nil {
		t.Fatal(err)
	}
	for _, s := range all {
		if !strings.Contains(string(page), "`"+s.name+"`") {
			t.Errorf("docs/internals/testing.md lacks the suite %s", s.name)
		}
	}
}
