package sim

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"time"
)

// mostFiles is the number of files at which a client deletes one before it creates another.
const mostFiles = 6

// files has, for the name of each file, the number of the write that has last changed it.
type files map[string]int

// version is the content of a share after one write. nil is that of a new dataset. The versions form a tree, which branches
// when a share goes on from an earlier one.
type version struct {
	parent *version
	// fork is the version from which its branch began, and branch the serial of the first one after that.
	fork           *version
	branch, serial int
	continued      bool
	files          files
	// text is what the dataset stores. The serial in it stands for the times of the directory.
	text  string
	at    time.Time
	epoch uint64
}

// includes reports whether old is v, or one of the versions that led to v.
func (v *version) includes(old *version) bool {
	if old == nil {
		return true
	}
	for v != nil && v.branch != old.branch {
		v = v.fork
	}
	return v != nil && v.serial >= old.serial
}

// beyond returns the versions that led to v and not to other, oldest first.
func (v *version) beyond(other *version) (all []*version) {
	for ; !other.includes(v); v = v.parent {
		all = append(all, v)
	}
	slices.Reverse(all)
	return all
}

func (v *version) copyOfFiles() files {
	all := files{}
	if v != nil {
		maps.Copy(all, v.files)
	}
	return all
}

// versions is the oracle's record of all that clients have written, by its text.
type versions map[string]*version

// write stores files in a mount, and returns their version, or nil if the dataset has refused them.
func (all versions) write(m mount, parent *version, content files) *version {
	serial := len(all) + 1
	v := &version{parent: parent, fork: parent, branch: serial, serial: serial, files: content, at: time.Now(), epoch: m.epoch}
	v.text = fmt.Sprint("write ", serial, " ", map[string]int(content))
	if m.machine.host.pool.Load().Rewrite(m.dataset, v.text) != nil {
		return nil
	}
	if parent != nil && !parent.continued {
		parent.continued, v.fork, v.branch = true, parent.fork, parent.branch
	}
	all[v.text] = v
	return v
}

// edit returns the files of v after one of them was created, changed or deleted.
func (all versions) edit(r *rand.Rand, v *version) files {
	content, serial := v.copyOfFiles(), len(all)+1
	names := slices.Sorted(maps.Keys(content))
	switch dice := r.IntN(3); {
	case len(names) == 0, dice == 0 && len(names) < mostFiles:
		content[fmt.Sprint("f", serial)] = serial
	case dice == 1:
		content[pick(r, names)] = serial
	default:
		delete(content, pick(r, names))
	}
	return content
}

// versionOf returns the version of a dataset's content.
func (o *oracle) versionOf(content []byte) *version {
	v := o.versions[string(content)]
	if v == nil && len(content) > 0 {
		o.w.broken(writesAreKept, "a dataset has files that no client has written: %q", content)
	}
	return v
}

func (o *oracle) versionIn(m *machine, dataset string) *version {
	return o.versionOf([]byte(m.host.pool.Load().Lying(dataset)))
}

func (o *oracle) describe(v *version) string {
	if v == nil {
		return "no files"
	}
	return fmt.Sprintf("the files of %s %v", o.clock(v.at), slices.Sorted(maps.Keys(v.files)))
}
