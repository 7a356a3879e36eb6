package inplace

import (
	"fmt"
	"maps"
	"path/filepath"
	"strings"

	"tarn/internal/mounts"
)

// Renaming is the progress of an adoption by a rename below the base, as `tarn share manage` does it.
type Renaming string

const (
	// Noted means that the agent may rename the dataset, and give it back.
	Noted Renaming = "noted"
	// Taken means that it has been renamed. Replicas may be mounted at its original mountpoint from then on.
	Taken Renaming = "taken"
)

func (s *Store) renamed() map[string]Record {
	if s == nil {
		return nil
	}
	return s.all.Load().renamed
}

// Renamed returns the record of a dataset that is adopted by a rename, by its original name.
func (s *Store) Renamed(dataset string) (Record, bool) {
	r, ok := s.renamed()[dataset]
	return r, ok
}

// WasMountedAt reports whether dir is the original mountpoint of a dataset that has been renamed.
func (s *Store) WasMountedAt(dir string) bool {
	for _, r := range s.renamed() {
		if r.Renaming == Taken && r.Found == dir {
			return filepath.IsAbs(dir)
		}
	}
	return false
}

// renamedMounts returns the original mountpoints at which renamed datasets are mounted now.
func (s *Store) renamedMounts() (dirs []string) {
	if len(s.renamed()) == 0 {
		return nil
	}
	table, _ := mounts.Current() // an unreadable table has no mounts
	for name, r := range s.renamed() {
		if here, ok := table.At(r.Found); r.Renaming == Taken && ok && here.Dir == r.Found && here.Source != name {
			dirs = append(dirs, r.Found)
		}
	}
	return dirs
}

// PutRenamed records a dataset that is adopted by a rename. check gets the mountpoints of the other renamed datasets,
// and may refuse it.
func (s *Store) PutRenamed(dataset string, r Record, check func(dir string, taken []string) error) error {
	if !strings.Contains(dataset, "/") || r.Renaming == "" {
		return fmt.Errorf("%s cannot be renamed", dataset)
	}
	s.change.Lock()
	defer s.change.Unlock()
	var taken []string
	for name, other := range s.renamed() {
		if other.Renaming == Taken && name != dataset {
			taken = append(taken, other.Found)
		}
	}
	if err := check(r.Found, taken); err != nil {
		return err
	}
	next := maps.Clone(s.renamed())
	next[dataset] = r
	return s.store(contents{s.records(), next})
}
