package retention

import (
	"cmp"
	"context"
	"fmt"

	"tarn/agent/naming"
	"tarn/zfs"
)

// Another tool takes snapshots by the clock, also while nothing is written and while tarn does not run. When that tool has
// pruned one elsewhere, only a periodic state with the same files stands in for it. A repeat has the files of its predecessor.

// Comparer tells whether snapshots differ.
type Comparer interface {
	Written(ctx context.Context, dataset string) (map[zfs.GUID]int64, error)
	Compare(ctx context.Context, previous, next zfs.Version) (zfs.Change, error)
}

// pair is a snapshot and its direct predecessor.
type pair struct{ previous, next zfs.GUID }

// FindRepeats compares each snapshot of another tool with its neighbours, once, so that List can use the result.
// versions must be all that the dataset has. Any goroutine may call it.
func (p *Pruner) FindRepeats(ctx context.Context, engine Comparer, versions zfs.History) error {
	snaps, known, found := versions.Snapshots(), p.knownRepeats(), map[pair]bool{}
	defer p.setRepeats(found)
	var unknown []int
	for i := 1; i < len(snaps); i++ {
		key, a, b := pair{snaps[i-1].GUID, snaps[i].GUID}, snaps[i-1].Name, snaps[i].Name
		if same, compared := known[key]; compared {
			found[key] = same
		} else if byTheClock(a) && byTheClock(b) && (ofOtherTool(a) || ofOtherTool(b)) {
			unknown = append(unknown, i)
		}
	}
	if len(unknown) == 0 {
		return nil
	}
	written, err := engine.Written(ctx, p.cfg.Dataset)
	if err != nil {
		return fmt.Errorf("list the changes of snapshots: %w", err)
	}
	for _, i := range unknown {
		n, counted := written[snaps[i].GUID]
		same := n == 0
		if !counted {
			change, err := engine.Compare(ctx, snaps[i-1], snaps[i])
			if err != nil {
				return fmt.Errorf("compare %s with its predecessor: %w", snaps[i].FullName(), err)
			}
			same = change == zfs.ChangeNone
		}
		found[pair{snaps[i-1].GUID, snaps[i].GUID}] = same
	}
	return nil
}

// ofOtherTool leaves out the states of `tarn mark`, which promise more than their files.
func ofOtherTool(name string) bool { return naming.IsForeign(name) && !naming.IsMarked(name) }

// byTheClock reports whether a snapshot is one of a series, and none that a user has asked for.
func byTheClock(name string) bool { return isPeriodic(name) || ofOtherTool(name) }

// knownRepeats returns a map that is never changed.
func (p *Pruner) knownRepeats() map[pair]bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.repeats
}

func (p *Pruner) setRepeats(found map[pair]bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.repeats = found
}

// originals returns, for each repeat, the first snapshot with its files.
func (p *Pruner) originals(snaps zfs.History) map[zfs.GUID]zfs.GUID {
	same, first := p.knownRepeats(), map[zfs.GUID]zfs.GUID{}
	for i := 1; i < len(snaps); i++ {
		if previous := snaps[i-1].GUID; same[pair{previous, snaps[i].GUID}] {
			first[snaps[i].GUID] = cmp.Or(first[previous], previous)
		}
	}
	return first
}
