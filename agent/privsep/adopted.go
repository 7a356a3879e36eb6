package privsep

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"

	"tarn/agent/place"
	"tarn/internal/durable"
	"tarn/internal/mounts"
)

// Adopted is the helper's persistent record of the datasets outside of the base that the agent may
// adopt and give back. The helper reads each dataset's original properties itself, and lets the agent
// restore only those. Safe for concurrent use.
type Adopted struct {
	file string
	more bool // further datasets may be adopted

	mu  sync.Mutex
	all map[string]original // by the dataset's original name
}

// original is the state of a dataset before its adoption.
type original struct {
	// Mountpoint is the original value of that property. Once Taken is set, because the dataset was
	// renamed into the base, replicas may be mounted there.
	Mountpoint string
	Taken      bool
	// Assignments are the NAME=VALUE pairs that restore its properties. NAME=inherit stands for zfs
	// inherit.
	Assignments []string
}

const inheritedValue = "=inherit"

// AdoptedFile is the name of the record, whose keys are datasets.
const AdoptedFile = "adopted.json"

// OpenAdopted loads the record from dir. If more is set, further datasets may be adopted.
func OpenAdopted(dir string, more bool) (*Adopted, error) {
	a := &Adopted{file: filepath.Join(dir, AdoptedFile), more: more, all: map[string]original{}}
	text, err := os.ReadFile(a.file)
	if err == nil {
		err = json.Unmarshal(text, &a.all)
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("read %s: %w", a.file, err)
	}
	return a, nil
}

// list returns the recorded datasets, or nil if a is nil. The caller must not modify the map.
func (a *Adopted) list() map[string]original {
	if a == nil {
		return nil
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.all
}

func (a *Adopted) has(dataset string) bool {
	_, ok := a.list()[dataset]
	return ok
}

// mountedAt reports whether dir is the original mountpoint of an adopted dataset.
func (a *Adopted) mountedAt(dir string) bool {
	for _, o := range a.list() {
		if o.Taken && o.Mountpoint == dir {
			return filepath.IsAbs(dir)
		}
	}
	return false
}

// Mounted returns the directories at which adopted datasets are mounted now, under their names below the base.
func (a *Adopted) Mounted() (dirs []string) {
	table, _ := mounts.Current() // an unreadable table has no mounts
	for name, o := range a.list() {
		if here, ok := table.At(o.Mountpoint); o.Taken && ok && here.Dir == o.Mountpoint && here.Source != name {
			dirs = append(dirs, o.Mountpoint)
		}
	}
	return dirs
}

// CheckPath returns an error if a dataset mounted at dir must not be adopted: if dir is a system path,
// or lies above or below one of the replica mountpoints in taken. Shares must not nest, because their
// users can create symbolic links in them.
func CheckPath(dir string, taken []string) error {
	const next = "mount the dataset elsewhere first (zfs set mountpoint=/srv/NAME)"
	if place.IsSystemPath(dir) {
		return fmt.Errorf("%w: %s is a path of the operating system: %s", ErrRefused, dir, next)
	}
	for _, other := range taken {
		if dir != "" && other != "" && (strings.HasPrefix(dir, other+"/") || strings.HasPrefix(other, dir+"/")) {
			return fmt.Errorf("%w: %s and %s, where a share is or was, lie within each other: %s", ErrRefused, dir, other, next)
		}
	}
	return nil
}

// Recall records a dataset that an earlier installation has adopted. It requires root.
func (a *Adopted) Recall(dataset, mountpoint string, assignments []string) error {
	return a.put(dataset, original{Mountpoint: mountpoint, Taken: true, Assignments: assignments})
}

func (a *Adopted) put(dataset string, o original) error {
	a.mu.Lock()
	defer a.mu.Unlock()
	var taken []string
	for name, other := range a.all {
		if other.Taken && name != dataset {
			taken = append(taken, other.Mountpoint)
		}
	}
	if err := CheckPath(o.Mountpoint, taken); err != nil {
		return err
	}
	next := maps.Clone(a.all)
	next[dataset] = o
	text, err := json.Marshal(next)
	if err == nil {
		err = durable.Replace(a.file, text)
	}
	if err != nil {
		return fmt.Errorf("note dataset %s: %w", dataset, err)
	}
	a.all = next
	return nil
}

// orAdopted returns a check that accepts adopted datasets, and passes all others to check.
func (p Policy) orAdopted(check func(string) error) func(string) error {
	return func(dataset string) error {
		if p.Adopted.has(dataset) {
			return nil
		}
		return check(dataset)
	}
}

// noteAdoption records the original state of a dataset outside of the base when args is the zfs set
// command that marks it for adoption. It ignores all other commands.
func (s *Server) noteAdoption(ctx context.Context, args []string) error {
	if len(args) < 3 || args[0] != "set" {
		return nil
	}
	p, dataset := s.config.Policy, args[len(args)-1]
	if !slices.Contains(args, "tarn:managed-from="+dataset) || p.Owned(dataset) == nil || p.visible(dataset) != nil {
		return nil
	}
	if p.Adopted == nil || !p.Adopted.more {
		return fmt.Errorf("%w: dataset %s is not below the base, and helper.adopt is not set in agent.toml", ErrRefused, dataset)
	}
	if list, err := s.zfs(ctx, "list", "-H", "-r", "-t", "filesystem,volume", "-o", "type", dataset); err != nil || string(list) != "filesystem\n" || !strings.Contains(dataset, "/") {
		return errors.Join(fmt.Errorf("%w: %s is not a file system without others below it", ErrRefused, dataset), err)
	}
	out, err := s.zfs(ctx, "get", "-H", "-o", "property,value", "mountpoint,canmount,sharenfs,sharesmb", dataset)
	if err != nil {
		return err
	}
	o := original{Assignments: strings.Split(strings.ReplaceAll(strings.TrimSuffix(string(out), "\n"), "\t", "="), "\n")}
	o.Mountpoint = strings.TrimPrefix(o.Assignments[0], "mountpoint=")
	rights, err := s.rights(ctx, dataset)
	if err != nil {
		return err
	}
	o.Assignments = append(o.Assignments, rights...)
	if err := CheckPath(o.Mountpoint, p.Places.Paths()); err != nil {
		return err
	}
	was := p.Adopted.list()[dataset]
	o.Taken = was.Taken && was.Mountpoint == o.Mountpoint
	return p.Adopted.put(dataset, o)
}

// rights returns the assignments that would restore the dataset's current setuid and devices
// properties.
func (s *Server) rights(ctx context.Context, dataset string) (assignments []string, err error) {
	out, err := s.zfs(ctx, "get", "-H", "-o", "property,value,source", "setuid,devices", dataset)
	for line := range strings.Lines(string(out)) {
		name, rest, _ := strings.Cut(strings.TrimSpace(line), "\t")
		if value, source, _ := strings.Cut(rest, "\t"); source == "local" || source == "received" {
			assignments = append(assignments, name+"="+value)
		} else {
			assignments = append(assignments, name+inheritedValue)
		}
	}
	return assignments, err
}

// beforeRename sets setuid=off and devices=off on an adopted dataset that is renamed into or out of
// the base, so that files written by the agent cannot grant privileges on this machine. It marks an
// entering dataset as Taken. A dataset that moves into a place is made harmless.
func (s *Server) beforeRename(ctx context.Context, args []string) error {
	p, adopted := s.config.Policy, s.config.Policy.Adopted
	if len(args) != 3 || args[0] != "rename" || !adopted.has(args[1]) && !adopted.has(args[2]) && !p.inPlace(args[2]) {
		return nil
	}
	assignments := []string{"setuid=off", "devices=off"}
	if p.inPlace(args[2]) {
		assignments = append(slices.Clone(harmless), "canmount=noauto")
	}
	for _, assignment := range assignments {
		if _, err := s.zfs(ctx, "set", assignment, args[1]); err != nil {
			return err
		}
	}
	if o, enters := adopted.list()[args[1]]; enters && !p.inPlace(args[1]) {
		o.Taken = true
		return adopted.put(args[1], o)
	}
	return nil
}
