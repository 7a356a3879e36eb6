package metrics

import (
	"encoding/json"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"testing"
)

type dashboard struct {
	UID        string
	Templating struct{ List []struct{ Name string } }
	Panels     []struct {
		ID          int
		Title, Type string
		Targets     []struct{ Expr string }
	}
	text string
}

func dashboards(t *testing.T) (all []dashboard) {
	t.Helper()
	files, err := filepath.Glob("dashboards/*.json")
	if err != nil || len(files) == 0 {
		t.Fatalf("no dashboards: %v", err)
	}
	for _, file := range files {
		data, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		board := dashboard{text: string(data)}
		if err := json.Unmarshal(data, &board); err != nil {
			t.Fatal(err)
		}
		all = append(all, board)
	}
	return all
}

func (d dashboard) declares(variable string) bool {
	return slices.Contains(d.Templating.List, struct{ Name string }{variable})
}

// Each dashboard links to the others, and uses only variables that exist.
func TestDashboardsAreLinked(t *testing.T) {
	all := dashboards(t)
	for _, from := range all {
		for _, used := range regexp.MustCompile(`\$\{?([a-z]\w*)`).FindAllStringSubmatch(from.text, -1) {
			if !from.declares(used[1]) {
				t.Errorf("%s has no variable %s", from.UID, used[1])
			}
		}
		linked := map[string]bool{}
		for _, link := range regexp.MustCompile(`"/d/([^?"]+)\??(?:var-(\w+))?`).FindAllStringSubmatch(from.text, -1) {
			linked[link[1]] = true
			if !slices.ContainsFunc(all, func(to dashboard) bool { return to.UID == link[1] && (link[2] == "" || to.declares(link[2])) }) {
				t.Errorf("%s has the broken link %s", from.UID, link[0])
			}
		}
		if len(linked) != len(all)-1 {
			t.Errorf("%s links only to %v", from.UID, linked)
		}
	}
}
