package main

import (
	"bytes"
	"os"
	"regexp"
	"testing"
)

func TestFilesAreCurrent(t *testing.T) {
	for _, b := range boards() {
		want, err := b.render()
		if got, _ := os.ReadFile(b.file); err != nil || !bytes.Equal(got, want) {
			t.Errorf("%s is not current (%v): run go generate ./metrics/dashboards", b.file, err)
		}
		if id := regexp.MustCompile(`{{(share|replica|instance)}}`).Find(want); id != nil {
			t.Errorf("a legend of %s has %s, and no name", b.file, id)
		}
	}
}
