package replicate

import (
	"cmp"
	"path"
	"strconv"

	"tarn/agent/inventory"
)

// layout provides the names of all datasets that one replica may touch.
type layout struct {
	pool, base, share, replica string
	// place is the name of the dataset of a replica in place, and otherwise "".
	place string
}

func (l layout) root() string { return path.Join(l.pool, l.base) }

func (l layout) dataset() string { return cmp.Or(l.place, path.Join(l.root(), l.replica)) }

func (l layout) staging() string { return path.Join(l.root(), inventory.StagingDir, l.replica) }

func (l layout) divergents() string { return path.Join(l.root(), inventory.DivergentDir) }

// aside returns the n-th candidate name for a divergent copy of the given epoch.
func (l layout) aside(epoch uint64, n int) string {
	name := l.replica + "-" + strconv.FormatUint(epoch, 10)
	if n > 0 {
		name += "-" + strconv.Itoa(n)
	}
	return path.Join(l.divergents(), name)
}
