package inplace

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"strings"

	"tarn/internal/durable"
)

const (
	recordFile = "places.json"
	// formerFile is where earlier releases recorded renamed datasets. The next change of recordFile replaces it.
	formerFile = "adopted.json"
)

// contents are the records of a host. They share one object in recordFile, since only a dataset's name has a slash.
type contents struct {
	places  map[string]Record // by replica
	renamed map[string]Record // by the dataset's original name
}

func loadContents(dir string) (contents, error) {
	places, err := load[Record](filepath.Join(dir, recordFile))
	former, unread := load[struct {
		Mountpoint  string
		Taken       bool
		Assignments []string
	}](filepath.Join(dir, formerFile))
	c := contents{places, map[string]Record{}}
	for name, f := range former {
		c.renamed[name] = Record{Found: f.Mountpoint, Original: f.Assignments, Renaming: map[bool]Renaming{false: Noted, true: Taken}[f.Taken]}
	}
	for name, r := range places {
		if r.Renaming != "" {
			c.renamed[name] = r
			delete(places, name)
		}
	}
	return c, errors.Join(err, unread)
}

func (c contents) save(dir string) error {
	all := maps.Clone(c.places)
	maps.Copy(all, c.renamed)
	if err := save(filepath.Join(dir, recordFile), all); err != nil {
		return err
	}
	if err := os.Remove(filepath.Join(dir, formerFile)); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}

func load[T any](file string) (map[string]T, error) {
	all := map[string]T{}
	text, err := os.ReadFile(file)
	if err == nil {
		err = json.Unmarshal(text, &all)
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("read %s: %w", file, err)
	}
	return all, nil
}

func save[T any](file string, all map[string]T) error {
	text, err := json.Marshal(all)
	if err == nil {
		err = durable.Replace(file, text)
	}
	if err != nil {
		return fmt.Errorf("write %s: %w", file, err)
	}
	return nil
}

// RenamePool gives the datasets in root's records in dir the new name of their pool. No Store may be open there. It writes
// nothing if no dataset has the former name.
func RenamePool(dir, former, pool string) error {
	changed := false
	rename := func(name string) string {
		if within(name, former) {
			changed = true
			return pool + strings.TrimPrefix(name, former)
		}
		return name
	}
	c, err := loadContents(dir)
	allowed, unread := load[string](filepath.Join(dir, allowedFile))
	backedUp, damaged := load[Record](filepath.Join(dir, sourcesFile))
	if err = errors.Join(err, unread, damaged); err != nil {
		return err
	}
	for _, records := range []map[string]Record{c.places, backedUp} {
		for id, r := range records {
			r.Dataset = rename(r.Dataset)
			records[id] = r
		}
	}
	if allowed, c.renamed = withKeys(allowed, rename), withKeys(c.renamed, rename); !changed {
		return nil
	}
	if len(allowed) > 0 {
		err = save(filepath.Join(dir, allowedFile), allowed)
	}
	if len(backedUp) > 0 {
		err = errors.Join(err, save(filepath.Join(dir, sourcesFile), backedUp))
	}
	return errors.Join(err, c.save(dir))
}

func withKeys[T any](all map[string]T, rename func(string) string) map[string]T {
	renamed := map[string]T{}
	for key, value := range all {
		renamed[rename(key)] = value
	}
	return renamed
}
