package retention

import (
	"cmp"
	"context"
	"fmt"

	"tarn/agent/naming"
	"tarn/zfs"
)

// Another tool takes snapshots by the clock, and tarn only after a write. A snapshot of an idle hour therefore has no
// periodic state beside it, but it has the same files as the snapshot before it. It is called a repeat here.

// Comparer tells whether snapshots differ.
type Comparer interface {
	Written(ctx context.Context, dataset string) (map[zfs.GUID]int64, error)
	Compare(ctx context.Context, previous, next zfs.Version) (zfs.Change, error)
}

// pair is a snapshot and its direct predecessor.
type pair struct{ previous, next zfs.GUID }

// FindRepeats compares each snapshot of another tool with its predecessor, once, so that List can use the result.
// versions must be all that the dataset has. Any goroutine may call it.
func (p *Pruner) FindRepeats(ctx context.Context, engine Comparer, versions zfs.History) error {
	snaps, known, found := versions.Snapshots(), p.knownRepeats(), map[pair]bool{}
	defer p.setRepeats(found)
	var unknown []int
	for i := 1; i < len(snaps); i++ {
		key := pair{snaps[i-1].GUID, snaps[i].GUID}
		if same, compared := known[key]; compared {
			found[key] = same
		} else if naming.IsForeign(snaps[i].Name) {
			unknown = append(unknown, i)
		}
	}
	if len(unknown) == 0 {
		return nil
	}
	written, err := engine.Written(ctx, p.cfg.Dataset) // one listing settles all that differ
	if err != nil {
		return fmt.Errorf("list the changes of snapshots: %w", err)
	}
	for _, i := range unknown {
		change := zfs.ChangeData
		if written[snaps[i].GUID] == 0 {
			if change, err = engine.Compare(ctx, snaps[i-1], snaps[i]); err != nil {
				return fmt.Errorf("compare %s with its predecessor: %w", snaps[i].FullName(), err)
			}
		}
		found[pair{snaps[i-1].GUID, snaps[i].GUID}] = change == zfs.ChangeNone
	}
	return nil
}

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

// originals returns, for each repeat, the first snapshot with its files. That is never a user's snapshot, which may be
// deleted at any time.
func (p *Pruner) originals(snaps zfs.History) map[zfs.GUID]zfs.GUID {
	same, first := p.knownRepeats(), map[zfs.GUID]zfs.GUID{}
	for i := 1; i < len(snaps); i++ {
		previous := snaps[i-1]
		if same[pair{previous.GUID, snaps[i].GUID}] && (isPeriodic(previous.Name) || naming.IsForeign(previous.Name)) {
			first[snaps[i].GUID] = cmp.Or(first[previous.GUID], previous.GUID)
		}
	}
	return first
}
