package dashboards

import (
	"bytes"
	"flag"
	"os"
	"regexp"
	"testing"
)

var update = flag.Bool("update", false, "write the JSON files")

func TestFilesAreCurrent(t *testing.T) {
	for _, b := range boards() {
		want, err := b.render()
		if err == nil && *update {
			err = os.WriteFile(b.file, want, 0o644)
		}
		if got, _ := os.ReadFile(b.file); err != nil || !bytes.Equal(got, want) {
			t.Errorf("%s is not current (%v): run go generate ./metrics/dashboards", b.file, err)
		}
		if bytes.Contains(want, []byte("inControlsMenu")) {
			t.Errorf("%s hides something in the menu of controls", b.file)
		}
		if id := regexp.MustCompile(`{{(share|replica|instance)}}`).Find(want); id != nil {
			t.Errorf("a legend of %s has %s, and no name", b.file, id)
		}
	}
}
