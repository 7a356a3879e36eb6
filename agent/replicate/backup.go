package replicate

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"tarn/agent/inplace"
	"tarn/agent/inventory"
	"tarn/agent/naming"
	"tarn/internal/display"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/zfs"
)

// The source of a backup has rules of its own, none of which mounts, fences or sets anything but marks. Its copy follows
// the rules of any secondary that is not readable, and needs no key.

// kind returns whether the replica is the source or the copy of a backup. The marks count, too, since an order to
// remove a replica has no kind.
func (s *state) kind() inplace.Kind {
	if kind := inventory.AssignedKind(s.a); kind != "" || s.f.ds == nil || !s.marked(s.f.marks) {
		return kind
	}
	return inventory.KindOf(*s.f.ds)
}

func (s *state) isSource() bool { return s.kind() == inplace.Source }

// needsKey reports whether the replica cannot do its work without the dataset's key.
func (s *state) needsKey() bool { return s.ownsKey() && s.kind() == "" }

// sourceChecks is the state of the checks of a backup's source.
type sourceChecks struct {
	// keyDue means that the dataset's key has to be read. keyRead is when it was, and changes the pool's count then.
	keyDue  bool
	keyRead time.Time
	changes zfs.Revision
	// mayLeaveSite means that the dataset has none of tarn's keys, or that root lets it go off-site with them.
	mayLeaveSite bool
}

var (
	errSourceMissing = errors.New("the dataset is missing: `tarn recover NAME --from HOST` brings it back from a copy")
	errSourceRole    = errors.New("the source of a backup takes no other role")
)

// sourceRules returns the rules for the source of a backup. Its deletion only gives the dataset back.
func sourceRules(s *state) []rule {
	f, epoch := &s.f, s.a.GetEpoch()
	switch role := s.a.GetRole(); {
	case role == tarnv1.Role_ROLE_RELEASING || role == tarnv1.Role_ROLE_DELETING:
		return releaseRules(s)
	case role != tarnv1.Role_ROLE_ACTIVE:
		return []rule{must(true, refuse(tarnv1.ReplicaErrorCode_REPLICA_ERROR_CODE_UNSUPPORTED, errSourceRole))}
	case s.mustAdopt():
		return adoptionRules(s)
	case f.ds == nil:
		return append(missingRules(s), must(true, refuse(tarnv1.ReplicaErrorCode_REPLICA_ERROR_CODE_DATASET_MISSING, errSourceMissing)))
	}
	return append(guardRules(s),
		must(s.unclaimed(), do(doClaim)),
		must(f.marks.Role != inventory.RolePrimary || f.marks.Epoch < epoch, s.marksFor(inventory.RolePrimary, epoch, "")),
		may(s.hasStaleLack(), do(doForgetLacked)),
		may(s.unlisted && len(unnotedPeers(*f.ds, peerReplicas(s.a))) > 0, do(doNotePeers)),
		may(!s.source.mayLeaveSite && slices.ContainsFunc(s.a.GetPeers(), (*tarnv1.Peer).GetOffsite), do(doCheckSecrets)),
		may(s.source.keyDue, do(doReadKey)),
		may(len(s.statesToKeep()) > 0, do(doKeepStates)),
		may(s.unadopted(), do(doAdoptSnaps)),
		may(len(s.unnoted()) > 0, do(doNote)),
		may(s.hasRemovedSnapshot(), do(doRetire)),
	)
}

func (w *Worker) checkSecrets(ctx context.Context) error {
	err := w.cfg.Places.Do(ctx, inplace.CheckSecrets, inplace.Place{Dataset: w.l.dataset()})
	w.s.source.mayLeaveSite = err == nil
	return err
}

// zfs change-key writes nothing into a dataset, so an idle one would keep the old passphrase on its copies. Each raw
// stream carries the present one. So one dataset of each key reads that from the start of a stream, and records a change
// in naming.MarkKey. The others inherit the mark, and all take a snapshot unless they have a later one.

// leastKeyPause is the shortest time between two readings of a key. Otherwise they are as frequent as snapshots.
const leastKeyPause = 10 * time.Second

// readsKey reports whether the replica is a source that inherits naming.MarkKey from no member with the same key.
func (w *Worker) readsKey() bool {
	d := w.s.f.ds
	return w.s.isSource() && d != nil && d.Encrypted && w.s.head().GUID != 0 &&
		(d.Name == w.top() || !strings.HasPrefix(d.Name, d.EncryptionRoot+"/") || d.Local(naming.MarkKey) != "")
}

func (w *Worker) keyPause() time.Duration { return max(leastKeyPause, w.s.a.GetCadence().AsDuration()) }

// watchKey decides whether a source has to read its key, and asks for a snapshot if that has changed since the head.
func (w *Worker) watchKey() {
	if c := &w.s.source; !c.keyDue && w.readsKey() && time.Since(c.keyRead) >= w.keyPause() {
		changes := w.cfg.Inventory.Changes()
		c.keyDue, c.keyRead, c.changes = changes == 0 || changes != c.changes, time.Now(), changes
	}
	if !w.s.isSource() || w.s.f.ds == nil || !w.s.f.ds.Encrypted {
		return
	}
	_, text, _ := strings.Cut(w.s.f.ds.User[naming.MarkKey].Value, " ")
	if changed, _ := strconv.ParseInt(text, 10, 64); w.s.head().GUID != 0 && w.s.head().Creation.Unix() <= changed {
		w.key.renewals = uint64(changed)
	}
}

// readKey compares the key in a stream of the head with naming.MarkKey, and records a new one.
func (w *Worker) readKey(ctx context.Context) error {
	req := zfs.SendRequest{Dataset: w.l.dataset(), To: w.s.head().Name, Flags: zfs.StreamFlags{Raw: true}}
	if all := w.s.f.versions.Snapshots(); len(all) > 1 { // ZFS reads ahead, and an increment has less to read
		req.From = "@" + all[len(all)-2].Name
	}
	sent, err := w.cfg.Sender.Send(ctx, req)
	if err != nil {
		return err
	}
	now, err := zfs.KeyPrint(sent)
	if err = cmp.Or(sent.Close(), err); err != nil {
		return err
	}
	if known, _, _ := strings.Cut(w.s.f.ds.Local(naming.MarkKey), " "); known != now {
		w.stale = true
		err = w.cfg.Engine.Set(ctx, req.Dataset, map[string]string{naming.MarkKey: fmt.Sprint(now, " ", time.Now().Unix())})
	}
	w.s.source.keyDue = err != nil
	return err
}

// reservationReport returns the error report for a dataset whose refreservation leaves no room for a snapshot, or nil.
func (w *Worker) reservationReport() *tarnv1.ReplicaError {
	t, _ := w.cfg.Cadence.Tracking(w.cfg.ReplicaID)
	d := w.s.f.ds
	if d == nil || d.RefReservation == 0 || !errors.Is(t.Err, zfs.ErrNoSpace) {
		return nil
	}
	noun := "dataset"
	if d.Volume {
		noun = "volume"
	}
	return &tarnv1.ReplicaError{
		Code: tarnv1.ReplicaErrorCode_REPLICA_ERROR_CODE_OUT_OF_SPACE, Since: timestamppb.New(t.Failing), Retrying: true,
		Message: fmt.Sprintf("%s %s gets no snapshot: that needs %s of free space besides its refreservation. Make room, or run `zfs set refreservation=none %s`",
			noun, d.Name, display.Bytes(min(t.Dirty, d.RefReservation)), display.ShellWord(d.Name)),
	}
}
