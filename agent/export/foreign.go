package export

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
)

// ForeignEntry is one client of an export of the kernel's server that tarn did not make.
type ForeignEntry struct {
	Path, Client string
	// Options are those in force, or else those of its line.
	Options []string
	// File and Line are zero if it is only in the server's table.
	File string
	Line int
}

// ByZFS reports whether ZFS has made the entry from the property sharenfs.
func (e ForeignEntry) ByZFS() bool { return filepath.Base(e.File) == "zfs.exports" }

// ForeignEntries returns the entries of the server's files in their order, and then those that are only in its table.
// unread has the files that exist, and could not be read. It needs no privileges.
func ForeignEntries(config KernelConfig) (all []ForeignEntry, unread []string) {
	k := &Kernel{config: config.defaults()}
	for _, file := range k.foreignFiles() {
		text, err := os.ReadFile(file)
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			unread = append(unread, file)
		}
		all = append(all, parseExports(file, string(text))...)
	}
	table, err := k.etab()
	if err != nil {
		unread = append(unread, k.config.Etab)
	}
	followLinks(all, table)
	return withTable(all, slices.DeleteFunc(table, k.isOwn)), unread
}

// followLinks resolves the symbolic links in the paths, as exportfs does.
func followLinks(all []ForeignEntry, table etab) {
	resolved := map[string]bool{}
	for _, line := range table {
		resolved[line.path] = true
	}
	for i, e := range all {
		if resolved[e.Path] {
			continue
		}
		if real, err := filepath.EvalSymlinks(e.Path); err == nil {
			all[i].Path = real
		}
	}
}

// withTable gives the entries of files the options that are in force, and adds the other lines of the table.
func withTable(all []ForeignEntry, table etab) []ForeignEntry {
	first, byZFS := map[[2]string]int{}, map[string]bool{}
	for i, e := range slices.Backward(all) {
		first[[2]string{e.Path, e.Client}] = i
		byZFS[e.Path] = byZFS[e.Path] || e.ByZFS()
	}
	for _, line := range table {
		if i, ok := first[[2]string{line.path, line.client}]; ok {
			all[i].Options = line.options
		} else if !byZFS[line.path] { // the table has the full names of its hosts
			all = append(all, ForeignEntry{Path: line.path, Client: line.client, Options: line.options})
		}
	}
	return all
}

func (k *Kernel) isOwn(line etabLine) bool {
	return slices.Contains(line.options, k.permitOption(shareOfPath(line.path)))
}

var ownFile = regexp.MustCompile(`^tarn-[0-9a-f]{16}\.exports$`)

// foreignFiles returns the files that exportfs reads (exports(5)), without tarn's.
func (k *Kernel) foreignFiles() []string {
	files := []string{k.config.File}
	entries, _ := os.ReadDir(k.config.Dir) // most hosts have no such directory
	for _, e := range entries {
		if name := e.Name(); strings.HasSuffix(name, ".exports") && name[0] != '.' && !ownFile.MatchString(name) {
			files = append(files, filepath.Join(k.config.Dir, name))
		}
	}
	return files
}

// ForeignStamp returns a text that changes with the result of ForeignEntries. It reads no file.
func ForeignStamp(config KernelConfig) string {
	k := &Kernel{config: config.defaults()}
	var b strings.Builder
	for _, file := range append(k.foreignFiles(), k.config.Etab) {
		fmt.Fprintln(&b, file, stampOf(file))
	}
	return b.String()
}

// fileStamp changes when a file is written or replaced. It is zero for a missing one.
type fileStamp struct {
	inode   uint64
	size    int64
	changed syscall.Timespec
}

func stampOf(file string) fileStamp {
	var st syscall.Stat_t
	_ = syscall.Stat(file, &st) // a missing file has the zero stamp
	return fileStamp{st.Ino, st.Size, st.Ctim}
}

// OnlyForeign reports whether the kernel's server exports a mountpoint, although tarn has no export of it.
func OnlyForeign(config KernelConfig, mountpoint string) bool {
	k := &Kernel{config: config.defaults()}
	if _, err := os.Stat(k.file(mountpoint)); !errors.Is(err, fs.ErrNotExist) {
		return false
	}
	table, _ := k.etab() // Remove reports an unreadable table
	lines := slices.DeleteFunc(table, func(line etabLine) bool { return line.path != mountpoint })
	return len(lines) > 0 && !slices.ContainsFunc(lines, k.isOwn)
}
