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
	"regexp"
	"slices"
	"strings"
	"sync"

	"tarn/internal/durable"
)

// Adopted are the datasets outside of the base that the agent may take over and give back. The
// helper notes by itself what each was like, and allows nothing but that. Safe for concurrent use.
type Adopted struct {
	file string
	more bool // others may be added

	mu  sync.Mutex
	all map[string]original // by the dataset's own name
}

// original is what a dataset was like.
type original struct {
	// Mountpoint is the value of that property. Replicas may be mounted there once it is Taken.
	Mountpoint string
	Taken      bool
	// Assignments put its properties back. NAME=inherit lets one be inherited again.
	Assignments []string
}

const inheritedValue = "=inherit"

// OpenAdopted reads what was noted in dir. With more, further datasets may be taken over.
func OpenAdopted(dir string, more bool) (*Adopted, error) {
	a := &Adopted{file: filepath.Join(dir, "adopted.json"), more: more, all: map[string]original{}}
	text, err := os.ReadFile(a.file)
	if err == nil {
		err = json.Unmarshal(text, &a.all)
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("read %s: %w", a.file, err)
	}
	return a, nil
}

// list must not be changed. A nil Adopted has none.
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

// mountedAt reports that a dataset which was taken over had this path.
func (a *Adopted) mountedAt(dir string) bool {
	for _, o := range a.list() {
		if o.Taken && o.Mountpoint == dir {
			return filepath.IsAbs(dir)
		}
	}
	return false
}

// systemPath matches where an operating system has its own files.
var systemPath = regexp.MustCompile(`^/($|(s?bin|boot|etc|lib(32|64)?|nix|opt|root|run|usr|var)(/|$))`)

// CheckPath refuses to take over a dataset that is mounted at dir. taken are the paths of replicas:
// links in a share are made by its users, so none may lie within another.
func CheckPath(dir string, taken []string) error {
	const next = "mount the dataset elsewhere first (zfs set mountpoint=/srv/NAME)"
	if systemPath.MatchString(dir) {
		return fmt.Errorf("%w: %s is a path of the operating system: %s", ErrRefused, dir, next)
	}
	for _, other := range taken {
		if dir != "" && other != "" && (strings.HasPrefix(dir, other+"/") || strings.HasPrefix(other, dir+"/")) {
			return fmt.Errorf("%w: %s and %s, where a share is or was, lie within each other: %s", ErrRefused, dir, other, next)
		}
	}
	return nil
}

// Recall notes a dataset that an earlier installation has taken over. It is for root.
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

// orAdopted allows adopted datasets beside what check allows.
func (p Policy) orAdopted(check func(string) error) func(string) error {
	return func(dataset string) error {
		if p.Adopted.has(dataset) {
			return nil
		}
		return check(dataset)
	}
}

// noteAdoption notes a dataset outside of the base when the agent marks it to be taken over.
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
	was := p.Adopted.list()[dataset]
	o.Taken = was.Taken && was.Mountpoint == o.Mountpoint
	return p.Adopted.put(dataset, o)
}

// rights returns the assignments that give a dataset setuid and devices back as they are now.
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

// beforeRename disarms a dataset that enters or leaves the base: files that the agent could write
// must give nobody rights on this machine.
func (s *Server) beforeRename(ctx context.Context, args []string) error {
	adopted := s.config.Policy.Adopted
	if len(args) != 3 || args[0] != "rename" || !adopted.has(args[1]) && !adopted.has(args[2]) {
		return nil
	}
	for _, assignment := range []string{"setuid=off", "devices=off"} {
		if _, err := s.zfs(ctx, "set", assignment, args[1]); err != nil {
			return err
		}
	}
	if o, enters := adopted.list()[args[1]]; enters {
		o.Taken = true
		return adopted.put(args[1], o)
	}
	return nil
}
