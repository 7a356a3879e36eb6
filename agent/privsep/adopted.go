package privsep

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"tarn/agent/inplace"
)

const inheritedValue = "=inherit"

// CheckPath returns an error if a dataset mounted at dir must not be adopted: if dir is a system path,
// or lies above or below one of the replica mountpoints in taken. Shares must not nest, because their
// users can create symbolic links in them.
func CheckPath(dir string, taken []string) error {
	const next = "mount the dataset elsewhere first (zfs set mountpoint=/srv/NAME)"
	if inplace.IsSystemPath(dir) {
		return fmt.Errorf("%w: %s is a path of the operating system: %s", ErrRefused, dir, next)
	}
	for _, other := range taken {
		if dir != "" && other != "" && (strings.HasPrefix(dir, other+"/") || strings.HasPrefix(other, dir+"/")) {
			return fmt.Errorf("%w: %s and %s, where a share is or was, lie within each other: %s", ErrRefused, dir, other, next)
		}
	}
	return nil
}

// adopted reports whether the agent may adopt a dataset outside of the base by a rename, and give it back. The helper
// reads the dataset's original properties itself, and lets the agent restore only those.
func (p Policy) adopted(dataset string) bool {
	_, ok := p.Places.Renamed(dataset)
	return ok
}

// orAdopted returns a check that accepts adopted datasets, and passes all others to check.
func (p Policy) orAdopted(check func(string) error) func(string) error {
	return func(dataset string) error {
		if p.adopted(dataset) {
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
	if p.Places.IsSource(dataset) {
		return fmt.Errorf("%w: dataset %s is the source of a backup", ErrRefused, dataset)
	}
	if p.Places == nil || !p.Adopt {
		return fmt.Errorf("%w: dataset %s is not below the base, and helper.adopt is not set in agent.toml", ErrRefused, dataset)
	}
	if list, err := s.zfs(ctx, "list", "-H", "-r", "-t", "filesystem,volume", "-o", "type", dataset); err != nil || string(list) != "filesystem\n" || !strings.Contains(dataset, "/") {
		return errors.Join(fmt.Errorf("%w: %s is not a file system without others below it", ErrRefused, dataset), err)
	}
	out, err := s.zfs(ctx, "get", "-H", "-o", "property,value", "mountpoint,canmount,sharenfs,sharesmb", dataset)
	if err != nil {
		return err
	}
	r := inplace.Record{Renaming: inplace.Noted, Original: strings.Split(strings.ReplaceAll(strings.TrimSuffix(string(out), "\n"), "\t", "="), "\n")}
	r.Found = strings.TrimPrefix(r.Original[0], "mountpoint=")
	rights, err := s.rights(ctx, dataset)
	if err != nil {
		return err
	}
	r.Original = append(r.Original, rights...)
	if err := CheckPath(r.Found, p.Places.Paths()); err != nil {
		return err
	}
	if was, ok := p.Places.Renamed(dataset); ok && was.Found == r.Found {
		r.Renaming = was.Renaming
	}
	return p.Places.PutRenamed(dataset, r, CheckPath)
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
	p := s.config.Policy
	if len(args) != 3 || args[0] != "rename" || !p.adopted(args[1]) && !p.adopted(args[2]) && !p.inPlace(args[2]) {
		return nil
	}
	assignments := []string{"setuid=off", "devices=off"}
	if p.inPlace(args[2]) {
		assignments = append(slices.Clone(harmless), "canmount=noauto")
	}
	if volume, err := s.isVolume(ctx, args[1]); err != nil {
		return err
	} else if volume {
		assignments = []string{noDevice}
	}
	for _, assignment := range assignments {
		if _, err := s.zfs(ctx, "set", assignment, args[1]); err != nil {
			return err
		}
	}
	if r, enters := p.Places.Renamed(args[1]); enters && !p.inPlace(args[1]) {
		r.Renaming = inplace.Taken
		return p.Places.PutRenamed(args[1], r, CheckPath)
	}
	return nil
}
