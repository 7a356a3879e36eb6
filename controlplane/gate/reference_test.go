package gate

import (
	"flag"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

var update = flag.Bool("update", false, "rewrite docs/reference/methods.md")

const referenceHead = `# Methods of the API

This page is generated from the [.proto files](../../proto/tarn/v1), which also explain every field. The callers are the
built-in ones; a [policy](../operate/security.md) can change them by the action. A method is done when it returns,
unless its row says otherwise. Hosts apply changed settings in the background. See also the
[conventions](../use/api.md#conventions).
`

// buf has formatted the files, so that one expression finds each service and method with its comment.
var declaration = regexp.MustCompile(`(?m)^service (\w+)|((?:^  //.*\n)*)^  rpc (\w+)\(([\w.]+)\) returns \(([\w. ]+)\)`)

func TestMethodReference(t *testing.T) {
	const path = "../../docs/reference/methods.md"
	page := referenceHead
	files, _ := filepath.Glob("../../proto/tarn/v1/*.proto")
	for _, file := range files {
		if filepath.Base(file) != "agent.proto" { // only agents call it
			page += methodTables(t, file)
		}
	}
	if *update {
		if err := os.WriteFile(path, []byte(page), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	if old, err := os.ReadFile(path); string(old) != page {
		t.Errorf("%s is outdated: run make generate (%v)", path, err)
	}
}

func methodTables(t *testing.T, file string) (text string) {
	source, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	service := ""
	for _, m := range declaration.FindAllStringSubmatch(string(source), -1) {
		if m[1] != "" {
			service = m[1]
			text += fmt.Sprintf("\n## %s\n\n| method | request, answer | purpose | callers | done when |\n|---|---|---|---|---|\n", service)
			continue
		}
		does, done, _ := strings.Cut(strings.Join(strings.Fields(strings.ReplaceAll(m[2], "  //", "")), " "), "Done when ")
		does = strings.TrimSpace(strings.Replace(does, "Operators only. ", "", 1))
		who := callersOf("/tarn.v1." + service + "/" + m[3])
		if len(does) < 10 || who == "" {
			t.Errorf("%s.%s has no comment, or no callers", service, m[3])
		}
		text += fmt.Sprintf("| `%s` | `%s`, `%s` | %s | %s | %s |\n", m[3], m[4], m[5], does, who, done)
	}
	return text
}

func callersOf(procedure string) string {
	procedure = strings.Replace(procedure, "EventService/WatchEvents", "MessageService/ListEvents", 1) // the stream calls it
	var who []string
	for _, r := range slices.DeleteFunc(catalogue(), func(r row) bool { return r.procedure != procedure }) {
		if r.Name != "" {
			who = append(who, strings.NewReplacer("role:", "", " or ", ", ").Replace(r.Allow)+" (`"+r.Name+"`)")
		}
		names := map[grant]string{Reader: "reader", Member: "member", Operator: "operator", agent: "agent", ControlNode: "node", Offsite: "off-site host", anonymous: "anybody"}
		for _, g := range slices.Sorted(maps.Keys(names)) {
			if r.machines&g != 0 {
				who = append(who, names[g])
			}
		}
	}
	return strings.Join(who, ", ")
}
