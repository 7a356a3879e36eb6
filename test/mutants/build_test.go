package mutants

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"tarn/test/mutants/probe"
)

// root is the top of the module.
var root, _ = filepath.Abs("../..")

// build is the instrumented code, in a temporary directory.
type build struct {
	t       *testing.T
	dir     string
	mutants []mutant
	// packages are the import paths of the instrumented files.
	packages map[string]bool
}

func (b *build) must(err error) {
	b.t.Helper()
	if err != nil {
		b.t.Fatal(err)
	}
}

// newBuild instruments the files of the product that match the patterns.
func newBuild(t *testing.T, patterns []string) *build {
	b := &build{t: t, dir: t.TempDir(), packages: map[string]bool{}}
	overlay := map[string]string{}
	for _, name := range b.filesOf(patterns) {
		source, err := os.ReadFile(filepath.Join(root, name))
		b.must(err)
		found, clauseEnd, err := findMutants(name, source)
		if b.must(err); len(found) == 0 {
			continue
		}
		for i := range found {
			found[i].id = len(b.mutants) + i + 1
		}
		instrumented := filepath.Join(b.dir, strings.ReplaceAll(name, "/", "_"))
		b.must(os.WriteFile(instrumented, instrument(source, clauseEnd, found), 0o600))
		overlay[filepath.Join(root, name)], b.packages["tarn/"+path.Dir(name)] = instrumented, true
		b.mutants = append(b.mutants, found...)
	}
	text, err := json.Marshal(map[string]any{"Replace": overlay})
	b.must(errors.Join(err, os.WriteFile(b.overlay(), text, 0o600)))
	return b
}

func (b *build) overlay() string { return filepath.Join(b.dir, "overlay.json") }

func (b *build) filesOf(patterns []string) (names []string) {
	for _, pattern := range patterns {
		matches, err := filepath.Glob(filepath.Join(root, pattern))
		if b.must(err); len(matches) == 0 {
			b.t.Fatalf("no file matches %s", pattern)
		}
		for _, file := range matches {
			names = append(names, strings.TrimPrefix(file, root+"/"))
		}
	}
	slices.Sort(names)
	return slices.DeleteFunc(slices.Compact(names), func(name string) bool { return strings.HasSuffix(name, "_test.go") })
}

// output returns the words that a command prints.
func (b *build) output(dir, program string, args ...string) []string {
	b.t.Helper()
	cmd := exec.CommandContext(b.t.Context(), program, args...)
	cmd.Dir, cmd.Stderr = dir, b.t.Output()
	out, err := cmd.Output()
	b.must(err)
	return strings.Fields(string(out))
}

// test is a top-level test of a compiled package.
type test struct {
	dir, binary, name string
	// took is its time without a mutant.
	took time.Duration
}

func (t test) String() string { return strings.TrimPrefix(t.dir, root+"/") + "." + t.name }

// compile returns the tests of those packages that have instrumented code.
func (b *build) compile(patterns []string) (all []test) {
	list := []string{"list", "-f", "{{if or .TestGoFiles .XTestGoFiles}}{{.Dir}}{{end}}"}
	for i, dir := range b.output(root, "go", append(list, patterns...)...) {
		if !slices.ContainsFunc(b.output(dir, "go", "list", "-test", "-deps"), func(p string) bool { return b.packages[p] }) {
			continue
		}
		b.t.Log("compiling", dir)
		binary := filepath.Join(b.dir, fmt.Sprint(i, ".test"))
		b.output(dir, "go", "test", "-c", "-vet=off", "-overlay", b.overlay(), "-o", binary)
		for _, name := range b.output(dir, binary, "-test.list", *names) {
			all = append(all, test{dir: dir, binary: binary, name: name})
		}
	}
	return all
}

// passes runs a test as `make test` does, with one more variable in its environment.
func (t test) passes(ctx context.Context, limit time.Duration, variable string) bool {
	cmd := exec.CommandContext(ctx, t.binary, "-test.short", "-test.failfast", "-test.timeout", limit.String(), "-test.run", "^"+t.name+"$")
	cmd.Dir, cmd.Env = t.dir, append(os.Environ(), "RAPID_SEED=1", "RAPID_NOFAILFILE=true", variable)
	return cmd.Run() == nil
}

// measure runs a test without a mutant, and returns the mutants that would change a value in it.
func (b *build) measure(t *test) (ids []int, err error) {
	hits, err := os.CreateTemp(b.dir, "hits")
	if err != nil {
		return nil, err
	}
	defer hits.Close() //nolint:errcheck // only the test writes to it
	begun := time.Now()
	if !t.passes(b.t.Context(), 30*time.Minute, probe.HitsEnv+"="+hits.Name()) {
		b.t.Logf("%s fails without a mutant, and is left out", t)
		return nil, nil
	}
	t.took = time.Since(begun)
	text, err := os.ReadFile(hits.Name())
	for word := range strings.FieldsSeq(string(text)) {
		id, notNumber := strconv.Atoi(word)
		ids, err = append(ids, id), errors.Join(err, notNumber)
	}
	slices.Sort(ids)
	return slices.Compact(ids), err
}

// catches reports whether a test fails with a mutant. It has to do so twice, since a busy machine may be the cause.
func (t test) catches(ctx context.Context, m mutant) bool {
	limit, variable := 20*time.Second+3*t.took, fmt.Sprint(probe.MutantEnv, "=", m.id)
	for range 2 {
		if t.passes(ctx, limit, variable) {
			return false
		}
	}
	return true
}
