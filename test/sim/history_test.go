package sim

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	tarnv1 "tarn/proto/tarn/v1"
	"tarn/zfs"
)

// defaultPolicy has a boundary every 20 s, for longer than any schedule lasts.
const defaultPolicy = "9000h:20s"

// policies keep less or more than defaultPolicy.
var policies = []string{"none", "1m:10s", "20s:all,9000h:1m", defaultPolicy, "9000h:5s"}

// historyCalls are the operators' calls that keep, bring back or destroy data.
var historyCalls = []event{
	{"snapshot", 6, chooser.shareAndNewName, validIfWhole((*world).snapshot)},
	{"keep-state", 2, chooser.shareAndNewNameAndAge, (*world).keepState},
	{"drop-snapshot", 5, chooser.anySnapshot, (*world).dropSnapshot},
	{"revert", 4, chooser.shareAndAge, (*world).revert},
	{"revert-to", 4, chooser.anySnapshot, (*world).revertTo},
	{"keep", 2, chooser.shareAndPolicy, valid((*world).keep)},
	{"keep-copy", 2, chooser.copyAndPolicy, valid((*world).keepCopy)},
	{"keep-distant-copy", 0, chooser.distantCopyAndPolicy, valid((*world).keepCopy)},
	{"replicas", 2, chooser.shareAndNumber, (*world).askForReplicas},
	{"acknowledge", 4, chooser.shareWithLoss, valid((*world).acknowledge)},
	{"purge", 8, chooser.shareWithDivergentCopies, (*world).purge},
	{"purge-orphans", 8, chooser.hostWithOrphans, (*world).purgeOrphans},
	{"unmanage-copy", 1, chooser.anyCopy, (*world).unmanageCopy},
	{"delete-share", 2, chooser.ledShare, (*world).deleteShare},
	{"recover-at", 3, chooser.distantCopyAndAge, (*world).recoverAt},
}

// ledShare names a share, if there is a leader to ask.
func (c chooser) ledShare() []string {
	return c.shareThat(func(*tarnv1.Share) bool { return len(c.quorum()) > 0 })
}

// with adds arguments to those of an event that is possible.
func with(args []string, more ...string) []string {
	if args == nil {
		return nil
	}
	return append(args, more...)
}

func (c chooser) age() string { return pick(c.r, []string{"0s", "1s", "5s", "15s", "40s"}) }

func (c chooser) policy() []string {
	return []string{pick(c.r, policies), pick(c.r, []string{"later", "later", "now"})}
}

func (c chooser) shareAndNewName() []string {
	return with(c.ledShare(), fmt.Sprint("u", c.r.IntN(1e6)))
}
func (c chooser) shareAndNewNameAndAge() []string { return with(c.shareAndNewName(), c.age()) }
func (c chooser) shareAndAge() []string           { return with(c.ledShare(), c.age()) }
func (c chooser) shareAndPolicy() []string        { return with(c.ledShare(), c.policy()...) }
func (c chooser) copyAndPolicy() []string         { return with(c.anyCopy(), c.policy()...) }
func (c chooser) shareAndNumber() []string        { return with(c.ledShare(), strconv.Itoa(2+c.r.IntN(2))) }

func (c chooser) anySnapshot() []string {
	var all [][]string
	for _, s := range c.oracle.shares() {
		for snap := range c.oracle.log.SnapshotsOfShare(s.GetId()) {
			if len(c.quorum()) > 0 && !snap.GetDeleting() {
				all = append(all, []string{s.GetName(), snap.GetName()})
			}
		}
	}
	slices.SortFunc(all, slices.Compare)
	return c.oneOf(all)
}

func (c chooser) shareWithLoss() []string {
	return c.shareThat(func(s *tarnv1.Share) bool { return len(s.GetLosses()) > 0 })
}

func (c chooser) shareWithDivergentCopies() []string {
	return c.shareThat(func(s *tarnv1.Share) bool {
		return slices.ContainsFunc(c.oracle.history.datasets, func(d *dataset) bool { return d.aside && c.oracle.groupOf(d.share) == s.GetId() })
	})
}

func (c chooser) hostWithOrphans() []string {
	return c.machineThat(func(m *machine) bool {
		return slices.ContainsFunc(c.oracle.history.datasets, func(d *dataset) bool { return d.machine == m && c.oracle.isOrphan(d) })
	})
}

// distantCopyAndAge names a share, the place of its off-site or local copy, and an age.
func (c chooser) distantCopyAndAge() []string {
	return with(c.shareAndPlace(func(s *tarnv1.Share, p place) bool {
		return !c.tree && s.GetName() != recoveredName && c.oracle.replicaIn(s, p).GetOffsite() != nil
	}), c.age())
}

func ago(age string) *timestamppb.Timestamp {
	d, _ := time.ParseDuration(age)
	return timestamppb.New(time.Now().Add(-d))
}

func (w *world) snapshot(args []string) error {
	_, err := ask(w, w.api.Snapshots.CreateSnapshot, &tarnv1.CreateSnapshotRequest{ShareId: w.oracle.share(args[0]).GetId(), Name: args[1]})
	return err
}

// keepState takes a share, the name of a new snapshot, and the age of the state that becomes that snapshot.
func (w *world) keepState(args []string) error {
	req := &tarnv1.CreateSnapshotRequest{ShareId: w.oracle.share(args[0]).GetId(), Name: args[1], At: ago(args[2])}
	_, err := ask(w, w.api.Snapshots.CreateSnapshot, req)
	return err
}

func (o *oracle) snapshotNamed(share, name string) *tarnv1.Snapshot {
	for snap := range o.log.SnapshotsOfShare(o.share(share).GetId()) {
		if snap.GetName() == name {
			return snap
		}
	}
	return nil
}

func (w *world) dropSnapshot(args []string) error {
	w.oracle.orders.give(deleteSnapshot, usersSnapshot{w.oracle.share(args[0]).GetId(), args[1]})
	_, err := ask(w, w.api.Snapshots.DeleteSnapshot, &tarnv1.DeleteSnapshotRequest{Id: w.oracle.snapshotNamed(args[0], args[1]).GetId()})
	return err
}

// revert takes a share back by a duration.
func (w *world) revert(args []string) error {
	req := &tarnv1.RevertShareRequest{Id: w.oracle.share(args[0]).GetId(), At: ago(args[1])}
	w.oracle.revertOrders = append(w.oracle.revertOrders, revertOrder{group: req.GetId(), at: req.GetAt().AsTime()})
	_, err := askWithin(w, 2*planningTime, w.api.Shares.RevertShare, req)
	return err
}

func (w *world) revertTo(args []string) error {
	req := &tarnv1.RevertShareRequest{Id: w.oracle.share(args[0]).GetId(), SnapshotId: w.oracle.snapshotNamed(args[0], args[1]).GetId()}
	w.oracle.revertOrders = append(w.oracle.revertOrders, revertOrder{group: req.GetId(), snapshot: args[1]})
	_, err := ask(w, w.api.Shares.RevertShare, req)
	return err
}

// isNow reports whether the last argument ends the grace of former policies.
func (w *world) isNow(args []string) bool {
	now := args[len(args)-1] == "now"
	if now {
		w.oracle.orders.give(endGrace, w.oracle.share(args[0]).GetId())
	}
	return now
}

// keep takes a share, a policy, and now or later.
func (w *world) keep(args []string) error {
	req := &tarnv1.SetShareSpecsRequest{Id: w.oracle.share(args[0]).GetId(), ExtraSpecs: map[string]string{"tarn:keep": args[1]}, Now: w.isNow(args)}
	_, err := ask(w, w.api.Shares.SetShareSpecs, req)
	return err
}

// keepCopy takes a share, a place, a policy, and now or later.
func (w *world) keepCopy(args []string) error {
	r := w.replicaNamed(args)
	if r == nil {
		return errUntrue
	}
	_, err := ask(w, w.api.Replicas.SetReplicaKeep, &tarnv1.SetReplicaKeepRequest{Id: r.GetId(), Keep: args[2], Now: w.isNow(args)})
	return err
}

// askForReplicas sets tarn:replicas, with spares after one minute.
func (w *world) askForReplicas(args []string) error {
	return w.setSpecs(args[0], map[string]string{"tarn:replicas": args[1], "tarn:repair_after": "1m"})
}

func (w *world) acknowledge(args []string) error {
	s := w.oracle.share(args[0])
	w.oracle.settleLosses(s)
	_, err := ask(w, w.api.Shares.AcknowledgeLoss, &tarnv1.AcknowledgeLossRequest{Id: s.GetId(), Epoch: s.GetFencing().GetEpoch()})
	return err
}

// purge purges the divergent copies of a share and its members.
func (w *world) purge(args []string) error {
	group := w.oracle.share(args[0]).GetId()
	list, err := ask(w, w.api.Replicas.ListDivergentCopies, &tarnv1.ListDivergentCopiesRequest{AllProjects: true})
	w.oracle.checkHistory() // a copy may have been put aside since the last look
	for _, d := range list.GetDivergentCopies() {
		if cmp.Or(d.GetGroupId(), d.GetShareId()) == group {
			w.oracle.settleLosses(w.oracle.shareWith(group))
			w.oracle.orders.give(purgeDivergent, zfs.GUID(d.GetGuid()))
			req := &tarnv1.PurgeDivergentCopyRequest{Guid: d.GetGuid(), HostId: d.GetHostId(), Reason: "simulation"}
			_, refusal := ask(w, w.api.Replicas.PurgeDivergentCopy, req)
			err = cmp.Or(err, refusal)
		}
	}
	return err
}

func (w *world) purgeOrphans(args []string) error {
	list, err := ask(w, w.api.Replicas.ListUnknownReplicas, &tarnv1.ListUnknownReplicasRequest{})
	for _, u := range list.GetUnknownReplicas() {
		if u.GetHostId() == w.machine(args[0]).host.id {
			w.oracle.settleLosses(w.oracle.shareWith(w.oracle.groupOf(u.GetShareId())))
			w.oracle.orderDeletion(purgeOrphan, u.GetReplicaId())
			_, refusal := ask(w, w.api.Replicas.PurgeUnknownReplica, &tarnv1.PurgeUnknownReplicaRequest{ReplicaId: u.GetReplicaId(), Reason: "simulation"})
			err = cmp.Or(err, refusal)
		}
	}
	return err
}

func (w *world) unmanageCopy(args []string) error {
	for _, member := range w.oracle.membersOf(w.oracle.share(args[0])) {
		w.oracle.orders.give(unmanageReplica, w.oracle.replicaIn(member, w.place(args[1])).GetId())
	}
	_, err := ask(w, w.api.Replicas.UnmanageReplica, &tarnv1.UnmanageReplicaRequest{Id: w.replicaNamed(args).GetId()})
	return err
}

// isGivenBack reports whether a dataset with this mark is being unmanaged, so that its mount is no longer the share's.
func (o *oracle) isGivenBack(mark string) bool {
	r, known := o.log.Replica(strings.TrimPrefix(mark, "released."))
	leaving := r.GetStatus() == tarnv1.Status_STATUS_UNMANAGE_STARTING || r.GetStatus() == tarnv1.Status_STATUS_UNMANAGE_ERROR
	return leaving || !known && o.orders.has(unmanageReplica, strings.TrimPrefix(mark, "released."))
}

// recoveredName is that of the share which recoverAt makes.
const recoveredName = "past"

// recoverAt takes a share, the place of a copy, and an age. It brings that state back as a new share.
func (w *world) recoverAt(args []string) error {
	s := w.oracle.share(args[0])
	if s == nil || w.oracle.share(recoveredName) != nil {
		return errUntrue
	}
	req := &tarnv1.RecoverSharesRequest{
		FromHost: args[1], Names: []string{s.GetId()}, ToHost: "s1#" + poolName, Into: poolName + "/" + recoveredName, At: ago(args[2]), DryRun: true,
	}
	before := w.oracle.history.statesOf(w.replicaNamed(args))
	plan, err := ask(w, w.api.Replicas.RecoverShares, req)
	if len(plan.GetShares()) != 1 || plan.GetShares()[0].GetObstacle() != "" {
		return cmp.Or(err, fmt.Errorf("it cannot come back: %v", plan))
	}
	moment := plan.GetShares()[0].GetMoment().AsTime()
	w.oracle.checkChosenForRecovery(before, moment, req.GetAt().AsTime())
	req.DryRun = false
	done, err := ask(w, w.api.Replicas.RecoverShares, req)
	for _, made := range done.GetShares() {
		w.oracle.ledgerOf(made.GetShareId()).recovery = &recovery{moment: made.GetMoment().AsTime(), source: w.oracle.ledgerOf(s.GetId()).head}
	}
	return err
}

func (c chooser) distantCopyAndPolicy() []string {
	distant := func(s *tarnv1.Share, p place) bool { return c.oracle.replicaIn(s, p).GetOffsite() != nil }
	return with(c.shareAndPlace(distant), c.policy()...)
}
