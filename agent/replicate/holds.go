package replicate

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"tarn/agent/inventory"
	"tarn/agent/naming"
	"tarn/agent/retention"
	"tarn/internal/display"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/zfs"
)

// unusedSnapshotName returns the first of name, name.1, name.2, ... that no snapshot of the dataset has.
func (w *Worker) unusedSnapshotName(name string) string { return unusedAmong(w.s.f.versions, name) }

func unusedAmong(versions zfs.History, name string) string {
	for n, try := 1, name; ; n++ {
		if _, taken := versions.Named(try); !taken {
			return try
		}
		try = name + "." + strconv.Itoa(n)
	}
}

// holdLast places the tarn.last hold on the head, and then releases it from older snapshots.
func (w *Worker) holdLast(ctx context.Context) error {
	newest, tag := w.s.head(), naming.HoldLast+w.cfg.ReplicaID
	if err := w.cfg.Engine.Hold(ctx, tag, newest.FullName()); err != nil {
		return err
	}
	w.s.heldLast = newest.GUID
	return w.releaseReceipts(ctx)
}

// releaseReceipts releases the tarn.last hold from all snapshots except heldLast. Not every engine can
// list tags, so it tries each snapshot that has any hold.
func (w *Worker) releaseReceipts(ctx context.Context) error {
	w.s.heldOlder = true // stays set if the release fails
	if older := w.s.heldBefore(); len(older) > 0 {
		if err := zfs.Ignore(w.cfg.Engine.Release(ctx, naming.HoldLast+w.cfg.ReplicaID, older...), zfs.ErrNotExist); err != nil {
			return err
		}
	}
	w.s.heldOlder = false
	return nil
}

// heldBefore returns the full names of all snapshots with holds, except heldLast.
func (s *state) heldBefore() (names []string) {
	for _, v := range s.f.versions {
		if v.Kind == zfs.KindSnapshot && v.UserRefs > 0 && v.GUID != s.heldLast {
			names = append(names, v.FullName())
		}
	}
	return names
}

// settleSteps updates the holds on the snapshots that this replica's receivers need as bases, and
// reports whether any hold changed.
func (w *Worker) settleSteps(ctx context.Context) (bool, error) {
	if w.cfg.Settle == nil {
		return false, nil
	}
	var guesses map[string][]zfs.Version
	if w.noteFirstStep(); !w.upkeep.guessed {
		guesses = w.s.unloggedHeads(w.upkeep.stepsFrom)
	}
	changed, err := w.cfg.Settle(ctx, w.cfg.ReplicaID, w.s.f.versions, guesses)
	w.upkeep.guessed = (w.upkeep.guessed || err == nil) && !w.s.following() // a promoted replica knows no steps either
	return changed, err
}

// unloggedFor limits the time in which the snapshots were taken that a peer has received after its head
// in the Raft log. It is twice the interval of the control plane's checkpoints.
const unloggedFor = 2 * time.Minute

// noteFirstStep records which snapshots the active replica had before this process made its first step.
func (w *Worker) noteFirstStep() {
	if w.s.following() {
		w.upkeep.guessed, w.upkeep.stepsFrom = false, 0
	} else if w.upkeep.stepsFrom == 0 {
		w.upkeep.stepsFrom = w.s.f.versions.Newest().CreateTXG + 1
	}
}

// unloggedHeads returns, by peer, the snapshots before a transaction group that it may have received without the Raft log
// saying so. Those are the first ones after its head, and the last ones, whose steps retention may not have settled. The
// log has no head of a first copy, and an old one if there was no leader.
func (s *state) unloggedHeads(before uint64) map[string][]zfs.Version {
	heads := map[string][]zfs.Version{}
	unsettled := 2 * pruneAfter * retention.Leisure(s.a, len(s.f.versions))
	for _, p := range s.a.GetPeers() {
		logged, _ := s.loggedHead(p)
		later := slices.DeleteFunc(s.f.versions.Snapshots(), func(v zfs.Version) bool {
			return v.CreateTXG <= logged.CreateTXG || v.CreateTXG >= before || naming.IsForeign(v.Name)
		})
		for i, v := range later {
			if v.Creation.Sub(later[0].Creation) <= unloggedFor || i >= len(later)-unsettled {
				heads[p.GetReplicaId()] = append(heads[p.GetReplicaId()], v)
			}
		}
	}
	return heads
}

// loggedHead returns the snapshot or bookmark that the Raft log has as a peer's head.
func (s *state) loggedHead(p *tarnv1.Peer) (zfs.Version, bool) {
	for _, v := range s.f.versions {
		if uint64(v.GUID) == p.GetHeadGuid() {
			return v, true
		}
	}
	return zfs.Version{}, false
}

// mayBePeersHead reports whether a peer is not known to have a snapshot newer than v.
func (s *state) mayBePeersHead(v zfs.Version) bool {
	return slices.ContainsFunc(s.a.GetPeers(), func(p *tarnv1.Peer) bool {
		logged, ok := s.loggedHead(p)
		return !ok || logged.CreateTXG <= v.CreateTXG
	})
}

// maxNoted limits the replica IDs in tarn:peers, because old ZFS versions allow 1 KiB per property.
// The oldest IDs are dropped; a share has far fewer replicas at any one time.
const maxNoted = 20

// unnotedPeers returns the peers that are missing from the dataset's tarn:peers mark.
func unnotedPeers(d zfs.Dataset, peers []string) []string {
	known := inventory.NotedPeers(d)
	return slices.DeleteFunc(slices.Clone(peers), func(id string) bool { return slices.Contains(known, id) })
}

// notePeers adds the current peers to tarn:peers, so that their holds can be released later on an
// engine that cannot list holds.
func (w *Worker) notePeers(ctx context.Context) error {
	ds := *w.s.f.ds
	all := append(inventory.NotedPeers(ds), unnotedPeers(ds, peerReplicas(w.s.a))...)
	all = all[max(0, len(all)-maxNoted):]
	return w.cfg.Engine.Set(ctx, ds.Name, map[string]string{naming.MarkPeers: strings.Join(all, ",")})
}

// nameHolders adds the tags of a snapshot's remaining holds to the error of a failed destroy, if the
// engine can list them.
func (w *Worker) nameHolders(ctx context.Context, v zfs.Version, err error) error {
	var tags []string
	if errors.Is(err, zfs.ErrHeld) {
		holds, _ := w.cfg.Engine.Holds(ctx, v.FullName()) // on failure, err is returned as it is
		for _, h := range holds {
			tags = append(tags, h.Tag)
		}
	}
	return explainHolds(err, v.FullName(), tags)
}

// explainHolds turns a zfs.ErrHeld into an error that names the hold tags and the command to release one.
// tarn never releases foreign holds itself. Other errors are returned unchanged.
func explainHolds(err error, snapshot string, tags []string) error {
	if !errors.Is(err, zfs.ErrHeld) || len(tags) == 0 {
		return err
	}
	return &zfs.Error{
		Op: "destroy", Object: snapshot, Class: zfs.ErrHeld, Text: "somebody holds it with the tag " + strings.Join(tags, ", "),
		Next: fmt.Sprintf("`zfs release %s %s` when it is not needed any more", display.ShellWord(tags[0]), display.ShellWord(snapshot)),
	}
}
