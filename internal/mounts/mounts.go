// Package mounts reads the mounts of this process from /proc/self/mountinfo (proc_pid_mountinfo(5)).
// Unlike a stat of a mountpoint, that cannot block on a hung file system.
package mounts

import (
	"cmp"
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"
)

const file = "/proc/self/mountinfo"

// Mount is one line of mountinfo.
type Mount struct {
	ID, Parent string
	Device     string // "major:minor"
	Root       string // the directory of the file system that is at Dir; not "/" for most bind mounts
	Dir        string
	Options    string // of this mount: "rw,nosuid,relatime"
	Receives   bool   // mounts and unmounts of other mounts may propagate to it
	Type       string
	Source     string // for ZFS, the dataset
	Super      string // the options of the file system
}

// EndpointRoot is the directory below which tarn mounts shares for the NFS servers of their service addresses.
const EndpointRoot = "/run/tarn-endpoints"

// IsOfEndpoint reports whether tarn itself has made the mount, for a service address.
func (m Mount) IsOfEndpoint() bool { return strings.HasPrefix(m.Dir, EndpointRoot+"/") }

// Table lists mounts in the kernel's order. It may be shared and must not be modified.
type Table []Mount

// Is reports whether two tables come from the same reading.
func (t Table) Is(other Table) bool {
	return len(t) == len(other) && (len(t) == 0 || &t[0] == &other[0])
}

// Read asks the kernel for all mounts.
func Read() (Table, error) {
	text, err := os.ReadFile(file)
	if err != nil {
		return nil, fmt.Errorf("list mounts: %w", err)
	}
	return Parse(string(text)), nil
}

// WithHostOptions returns the table with the options that its mounts have for process 1, as far as that has them and
// shows them. Mounts propagate to the namespace of a service, but changes of their options do not.
func (t Table) WithHostOptions() Table {
	text, _ := os.ReadFile("/proc/1/mountinfo")
	return t.withOptionsOf(Parse(string(text)))
}

func (t Table) withOptionsOf(other Table) Table {
	key := func(m Mount) [3]string { return [3]string{m.Device, m.Root, m.Dir} }
	options := map[[3]string]string{}
	for _, m := range other {
		options[key(m)] = m.Options
	}
	t = slices.Clone(t)
	for i, m := range t {
		t[i].Options = cmp.Or(options[key(m)], m.Options)
	}
	return t
}

// Parse reads the text of mountinfo, and leaves out lines that it does not understand.
func Parse(text string) Table {
	table := make(Table, 0, strings.Count(text, "\n"))
	for line := range strings.SplitSeq(text, "\n") {
		before, after, _ := strings.Cut(line, " - ")
		var m Mount
		split(before, &m.ID, &m.Parent, &m.Device, &m.Root, &m.Dir, &m.Options)
		m.Receives = strings.Contains(before, " shared:") || strings.Contains(before, " master:")
		split(after, &m.Type, &m.Source, &m.Super)
		if m.Dir != "" && m.Type != "" {
			m.Root, m.Dir, m.Source = Unescape(m.Root), Unescape(m.Dir), Unescape(m.Source)
			table = append(table, m)
		}
	}
	return table
}

func split(text string, fields ...*string) {
	for _, field := range fields {
		*field, text, _ = strings.Cut(text, " ")
	}
}

// At returns the mount that is visible at path, if path is a mountpoint. It resolves the path as the
// kernel does, so it ignores a mount that is hidden by a later one at the path or above it.
func (t Table) At(path string) (here Mount, ok bool) {
	at := t.mountsAlong(path)
	for end := 1; end <= len(path); end++ {
		if end > 1 && end < len(path) && path[end] != '/' {
			continue
		}
		for next, more := at[place{here.ID, path[:end]}]; more; next, more = at[place{here.ID, path[:end]}] {
			delete(at, place{here.ID, path[:end]}) // guarantees termination even if the table has a cycle
			here = next
		}
	}
	if here.Dir != path || path == "" {
		return Mount{}, false
	}
	return here, true
}

// place is a directory in a mount.
type place struct{ parent, dir string }

// mountsAlong returns the mounts that path may pass through, keyed by parent mount and directory.
func (t Table) mountsAlong(path string) map[place]Mount {
	var above Table
	known := map[string]bool{}
	for i := range t {
		if m := &t[i]; m.ID != m.Parent && strings.HasPrefix(path, m.Dir) {
			above, known[m.ID] = append(above, *m), true
		}
	}
	at := map[place]Mount{}
	for _, m := range above {
		if !known[m.Parent] {
			m.Parent = "" // the parent is the root mount or lies outside this process's root
		}
		at[place{m.Parent, m.Dir}] = m
	}
	return at
}

// Unescape decodes octal escapes such as \040, which the kernel and exportfs use for spaces and other
// special characters.
func Unescape(s string) string {
	if !strings.Contains(s, `\`) {
		return s
	}
	var b strings.Builder
	for i := 0; i < len(s); i++ {
		if s[i] == '\\' && i+3 < len(s) {
			if n, err := strconv.ParseUint(s[i+1:i+4], 8, 8); err == nil {
				b.WriteByte(byte(n))
				i += 3
				continue
			}
		}
		b.WriteByte(s[i])
	}
	return b.String()
}
