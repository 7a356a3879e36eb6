package policy

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// TestCompareSaysWhoGetsMore compares the built-in rules with others, and back.
func TestCompareSaysWhoGetsMore(t *testing.T) {
	for _, c := range []struct{ name, file, given, taken string }{
		{"the same in other words", `"share_replica:promote": "role:operator or (role:member)"`, "", ""},
		{"closed", `"share_replica:promote": "!"`, "", "role member, role operator"},
		{"opened", `"share_replica:promote": "@"`, "role reader", ""},
		{"to one person", `"share_replica:promote": "role:operator or user:carol and not role:reader"`, "", "role member"},
		{"and a reader", `"share_replica:promote": "role:operator or role:member or user:carol"`, "user carol as reader", ""},
		{"in one project", `"share_replica:promote": "role:operator or role:member or project:blue"`, "role reader in project blue", ""},
		{"by a name", "team: \"role:reader\"\n\"share_replica:promote\": \"rule:team or role:member or role:operator\"", "role reader", ""},
		{"a reason", `"share_replica:promote": {reason: required}`, "", "whoever does it without a reason"},
	} {
		builtIn, next := parse(t, ""), parse(t, c.file)
		check := func(from, to *Policy, given, taken string) {
			t.Helper()
			changes := from.Compare(to)
			if given+taken == "" {
				if len(changes) != 0 {
					t.Errorf("%s: %+v", c.name, changes)
				}
				return
			}
			if len(changes) != 1 || changes[0].Action != "share_replica:promote" {
				t.Fatalf("%s: %+v", c.name, changes)
			}
			if g, k := strings.Join(changes[0].Given, ", "), strings.Join(changes[0].Taken, ", "); g != given || k != taken {
				t.Errorf("%s: gives %q and takes %q, want %q and %q", c.name, g, k, given, taken)
			}
		}
		check(builtIn, next, c.given, c.taken)
		if c.name != "a reason" {
			check(next, builtIn, c.taken, c.given)
		}
	}
}

func TestHashIsOfTheRules(t *testing.T) {
	builtIn := parse(t, "").Hash()
	same := parse(t, "# words\r\nteam: \"role:reader\"\r\n").Hash()
	one := parse(t, `"share_replica:promote": "role:operator"`).Hash()
	other := parse(t, "ops: \"role:operator\"\n\"share_replica:promote\": \"rule:ops\"").Hash()
	if builtIn != same || one != other || one == builtIn {
		t.Errorf("built in %s, with comments %s; closed %s, by another name %s", builtIn, same, one, other)
	}
}

// Every Hello between nodes asks for the hash.
func TestHashIsComputedOnce(t *testing.T) {
	p := parse(t, `"share_replica:promote": "role:operator"`)
	if n := testing.AllocsPerRun(10, func() { p.Hash() }); n > 0 {
		t.Errorf("a call makes %.0f allocations", n)
	}
}

// TestAnEmptyFileIsNoPolicy: what was cut off must not give back what it closed.
func TestAnEmptyFileIsNoPolicy(t *testing.T) {
	for i, c := range []struct {
		text string
		ok   bool
	}{
		{"", false}, {"\n \r\n", false}, {"\ufeff", false}, {"---\n", false}, {"\x00\x00\x00", false},
		{"# the built-in rules\n", true}, {"{}", true}, {"\ufeff\"share_replica:promote\": \"!\"\r\n", true},
	} {
		path := filepath.Join(t.TempDir(), fmt.Sprint(i))
		if err := os.WriteFile(path, []byte(c.text), 0o600); err != nil {
			t.Fatal(err)
		}
		if _, err := Load(path, actions()); (err == nil) != c.ok {
			t.Errorf("%q: %v", c.text, err)
		}
	}
}
