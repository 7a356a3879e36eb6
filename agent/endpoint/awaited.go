package endpoint

import (
	"cmp"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"sync"

	"tarn/agent/export"
	"tarn/internal/durable"
)

// awaited records the exports of each endpoint on disk, until they are removed. After a suspension or a boot, an
// endpoint so knows the shares whose clients have to wait. Each endpoint has a directory, in which its server
// records its clients, too. Safe for concurrent use.
type awaited struct {
	dir string // "" records nothing

	changes batch
	mu      sync.Mutex
	all     map[string]exports // by endpoint id
	unsaved ids
}

// exports are those of one endpoint, by fsid.
type exports map[string]export.Export

// ids is a set of endpoints.
type ids map[string]bool

const (
	awaitedFile = "exports.json"
	// formerSuffix ends the files of releases before 0.10, which have one export each.
	formerSuffix = ".export"
)

func openAwaited(dir string) (*awaited, error) {
	a := &awaited{dir: dir, all: map[string]exports{}, unsaved: ids{}}
	if dir == "" {
		return a, nil
	}
	files, _ := filepath.Glob(filepath.Join(dir, "*", awaitedFile)) // the pattern is valid
	for _, file := range files {
		var found exports
		if err := load(file, &found); err != nil {
			return nil, err
		}
		for _, e := range found {
			e.LockHolders = nil // they ended with the server
			a.put(idOf(file), e)
		}
	}
	return a, a.migrate()
}

// load reads a record. A damaged one counts as empty.
func load[T any](file string, to *T) error {
	err := durable.LoadJSON(file, durable.Remade, to)
	if durable.IsDamaged(err) {
		slog.Warn("clients of a service address may not wait for a share", "err", err)
		*to, err = *new(T), nil
	}
	return err
}

func idOf(file string) string { return filepath.Base(filepath.Dir(file)) }

// migrate takes over the files with formerSuffix, unless their endpoint has a newer record. If the disk has no room, they
// stay for the next start.
func (a *awaited) migrate() error {
	files, _ := filepath.Glob(filepath.Join(a.dir, "*", "*"+formerSuffix)) // the pattern is valid
	newer := maps.Clone(a.all)
	for _, file := range files {
		var e export.Export
		if err := load(file, &e); err != nil {
			return err
		}
		if id := idOf(file); e.FSID != "" && newer[id] == nil {
			a.put(id, e)
			a.unsaved[id] = true
		}
	}
	a.saveAll()
	for _, file := range files {
		if !a.unsaved[idOf(file)] {
			_ = os.Remove(file) // the next start tries again
		}
	}
	return nil
}

func (a *awaited) put(id string, e export.Export) {
	if a.all[id] == nil {
		a.all[id] = exports{}
	}
	a.all[id][e.FSID] = e
}

// save writes the exports of an endpoint. Without any it loses its directory. The caller holds a.mu.
func (a *awaited) save(id string) error {
	if len(a.all[id]) == 0 {
		delete(a.all, id)
		return os.RemoveAll(a.dirOf(id))
	}
	return cmp.Or(os.MkdirAll(a.dirOf(id), 0o700), durable.SaveJSON(filepath.Join(a.dirOf(id), awaitedFile), a.all[id]))
}

// saveAll saves the unsaved endpoints. A full disk keeps no export from beginning or ending, and the next call tries again.
// The caller holds a.mu.
func (a *awaited) saveAll() {
	for id := range a.unsaved {
		if err := a.save(id); err != nil {
			slog.Warn("after a boot, clients of a service address may not wait for a share", "err", err)
			continue
		}
		delete(a.unsaved, id)
	}
}

// change calls edit under a.mu, and saves the endpoints that it has added to a.unsaved.
func (a *awaited) change(edit func()) { a.changes.run(&a.mu, edit, a.saveAll) }

// dirOf returns the directory of an endpoint, or "" if nothing is recorded.
func (a *awaited) dirOf(id string) string {
	if a.dir == "" {
		return ""
	}
	return filepath.Join(a.dir, id)
}

// add records an export of an endpoint. Its fsid must be a UUID.
func (a *awaited) add(id string, e export.Export) {
	if a.dir == "" || !isID(e.FSID) {
		return
	}
	a.change(func() {
		if old, ok := a.all[id][e.FSID]; !ok || old.Mountpoint != e.Mountpoint || old.Source != e.Source {
			a.put(id, e)
			a.unsaved[id] = true
		}
	})
}

// drop forgets the exports for which gone returns true, and the clients of endpoints that have no export left.
func (a *awaited) drop(gone func(id string, e export.Export) bool) {
	a.change(func() {
		for id, all := range a.all {
			for fsid, e := range all {
				if gone(id, e) {
					delete(all, fsid)
					a.unsaved[id] = true
				}
			}
		}
	})
}

// noteLockHolders adds the clients to the exports of an endpoint, for the life of this process. A group has them at its
// root, which is outermost.
func (a *awaited) noteLockHolders(id string, names [][]byte) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if all := slices.Collect(maps.Values(a.all[id])); len(all) > 0 {
		root := slices.MinFunc(all, func(x, y export.Export) int { return len(x.Mountpoint) - len(y.Mountpoint) })
		root.LockHolders = names
		a.put(id, root)
	}
}

func (a *awaited) fsids(id string) []string {
	a.mu.Lock()
	defer a.mu.Unlock()
	return slices.Collect(maps.Keys(a.all[id]))
}

func (a *awaited) list() (all []export.Export) {
	a.mu.Lock()
	defer a.mu.Unlock()
	for _, ofOne := range a.all {
		all = slices.AppendSeq(all, maps.Values(ofOne))
	}
	return all
}
