package replicate

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"tarn/agent/naming"
	"tarn/zfs"
)

// unused gives the first of name, name.1, name.2 ... that no snapshot has.
func (w *Worker) unused(name string) string { return unusedAmong(w.s.f.versions, name) }

func unusedAmong(versions zfs.History, name string) string {
	for n, try := 1, name; ; n++ {
		if _, taken := versions.Named(try); !taken {
			return try
		}
		try = name + "." + strconv.Itoa(n)
	}
}

// holdLast holds the newest snapshot as last received, then lets older ones go.
func (w *Worker) holdLast(ctx context.Context) error {
	newest, tag := w.s.head(), naming.HoldLast+w.cfg.ReplicaID
	if err := w.cfg.Engine.Hold(ctx, tag, newest.FullName()); err != nil {
		return err
	}
	w.s.heldLast = newest.GUID
	if err := w.releaseReceipts(ctx); err != nil {
		return err
	}
	w.stale = false
	return nil
}

// releaseReceipts lets go of what was received, or ended an epoch, before what is held
// as last. Not every storage lists tags: each snapshot with holds is tried.
func (w *Worker) releaseReceipts(ctx context.Context) error {
	w.s.heldOlder = true // until it has succeeded
	if older := w.s.heldBefore(); len(older) > 0 {
		if err := ignore(w.cfg.Engine.Release(ctx, naming.HoldLast+w.cfg.ReplicaID, older...), zfs.ErrNotExist); err != nil {
			return err
		}
	}
	w.s.heldOlder = false
	return nil
}

// heldBefore are the snapshots with holds but for the one that is held as last.
func (s *state) heldBefore() (names []string) {
	for _, v := range s.f.versions {
		if v.Kind == zfs.KindSnapshot && v.UserRefs > 0 && v.GUID != s.heldLast {
			names = append(names, v.FullName())
		}
	}
	return names
}

// settleSteps has what the receivers of this replica stand on held, and says if that
// changed anything.
func (w *Worker) settleSteps(ctx context.Context) (bool, error) {
	if w.cfg.Settle == nil {
		return false, nil
	}
	return w.cfg.Settle(ctx, w.cfg.ReplicaID, w.s.f.versions)
}

// maxNoted bounds the mark of peers: old versions take 1 KiB of a property. The
// oldest are forgotten; a share has far fewer replicas at once.
const maxNoted = 20

// noted are the replicas in a dataset's mark, oldest first.
func noted(d zfs.Dataset) []string {
	return strings.FieldsFunc(local(d, markPeers), func(r rune) bool { return r == ',' })
}

// unnoted are the peers that the mark lacks.
func unnoted(d zfs.Dataset, peers []string) []string {
	known := noted(d)
	return slices.DeleteFunc(slices.Clone(peers), func(id string) bool { return slices.Contains(known, id) })
}

// notePeers remembers with the dataset who may come to hold its snapshots.
func (w *Worker) notePeers(ctx context.Context) error {
	ds := *w.s.f.ds
	all := append(noted(ds), unnoted(ds, peerReplicas(w.s.a))...)
	all = all[max(0, len(all)-maxNoted):]
	return w.cfg.Engine.Set(ctx, ds.Name, map[string]string{markPeers: strings.Join(all, ",")})
}

func (w *Worker) releaseAll(ctx context.Context, v zfs.Version) error {
	if v.UserRefs == 0 {
		return nil
	}
	holds, err := w.cfg.Engine.Holds(ctx, v.FullName())
	if errors.Is(err, zfs.ErrUnsupported) {
		return w.releaseKnown(ctx, v)
	}
	if err != nil {
		return fmt.Errorf("list holds: %w", err)
	}
	for _, h := range holds {
		if !strings.HasPrefix(h.Tag, "tarn.") && h.Tag != naming.HoldDivergent {
			continue // an operator's: the destroy will say so
		}
		if err := w.cfg.Engine.Release(ctx, h.Tag, v.FullName()); err != nil {
			return err
		}
	}
	return nil
}

// releaseKnown lets go of every hold that tarn may have set, where the engine cannot
// tell which there are: releasing one that is not there changes nothing.
func (w *Worker) releaseKnown(ctx context.Context, v zfs.Version) error {
	d, err := w.cfg.Engine.Dataset(ctx, v.Dataset)
	if err != nil {
		return fmt.Errorf("look at whose holds there are: %w", err)
	}
	tags := []string{naming.HoldLast + w.cfg.ReplicaID, naming.HoldDivergent}
	for _, id := range append(noted(d), unnoted(d, peerReplicas(w.s.a))...) {
		tags = append(tags, naming.HoldStep+id, naming.HoldLast+id)
	}
	for _, tag := range tags {
		if err := ignore(w.cfg.Engine.Release(ctx, tag, v.FullName()), zfs.ErrNotExist); err != nil {
			return err
		}
	}
	return nil
}

// nameHolders adds to a refusal whose holds are left on the snapshot, where they can be listed.
func (w *Worker) nameHolders(ctx context.Context, v zfs.Version, err error) error {
	var tags []string
	if errors.Is(err, zfs.ErrHeld) {
		holds, _ := w.cfg.Engine.Holds(ctx, v.FullName()) // err says enough without
		for _, h := range holds {
			tags = append(tags, h.Tag)
		}
	}
	return blocked(err, v.FullName(), tags)
}

// blocked adds to the failure of a deletion who is behind it: a hold or a clone of
// somebody's, which tarn neither releases nor destroys.
func blocked(err error, snapshot string, tags []string) error {
	if !errors.Is(err, zfs.ErrHeld) || len(tags) == 0 {
		return err
	}
	return &zfs.Error{
		Op: "destroy", Object: snapshot, Class: zfs.ErrHeld, Text: "somebody holds it with the tag " + strings.Join(tags, ", "),
		Next: fmt.Sprintf("`zfs release %s %s` when it is not needed any more", word(tags[0]), word(snapshot)),
	}
}

// word is a name as a shell takes it for one.
func word(name string) string {
	if strings.Contains(name, " ") {
		return "'" + name + "'"
	}
	return name
}
