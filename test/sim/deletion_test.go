package sim

import (
	"slices"
	"testing"
	"time"

	tarnv1 "tarn/proto/tarn/v1"
)

// deleteShare deletes the snapshots and the copies of a share, and then the share. It uses force if the owner's host is off.
func (w *world) deleteShare(args []string) error {
	o := &w.oracle
	s := o.share(args[0])
	if s == nil {
		return errUntrue
	}
	for snap := range o.log.SnapshotsOfShare(s.GetId()) {
		_ = w.dropSnapshot([]string{args[0], snap.GetName()}) // the last call names all that is left
	}
	for _, r := range o.log.ReplicasOfShare(s.GetId()) {
		if r != o.ownerOf(s) {
			_ = w.deleteReplica(r, false)
		}
	}
	w.wait(3 * time.Second)
	w.within(20*time.Second, func() bool {
		return len(o.log.ReplicasOfShare(s.GetId())) <= 1 && len(slices.Collect(o.log.SnapshotsOfShare(s.GetId()))) == 0
	})
	if s = o.share(args[0]); s == nil {
		return errUntrue
	}
	for _, member := range o.membersOf(s) {
		o.orders.give(deleteShare, member.GetId())
		if o.wasAdopted(s) {
			o.orders.give(unmanageReplica, o.ownerOf(member).GetId())
		}
	}
	owner := o.hostOf(o.ownerOf(s))
	_, err := ask(w, w.api.Shares.DeleteShare, &tarnv1.DeleteShareRequest{Id: s.GetId(), Force: owner != nil && !owner.on()})
	return err
}

// wasAdopted reports whether a share's datasets are a person's, so that its deletion may not destroy them.
func (o *oracle) wasAdopted(s *tarnv1.Share) bool {
	return s.GetTree() != nil && s.GetName() != recoveredName && s.GetFencing().GetRecoveringFrom() == ""
}

// noticeTime is how long a leader may take to miss a host.
const noticeTime = 30 * time.Second

// hasLastData reports whether a copy has files, and the hosts of all other replicas have been off for long.
func (o *oracle) hasLastData(r *tarnv1.Replica) bool {
	share := o.shareWith(r.GetShareId())
	mayHaveData := func(other *tarnv1.Replica) bool {
		m := o.hostOf(other)
		return other != r && (m == nil || m.on() || time.Since(m.ended) < noticeTime)
	}
	lives := share.GetFencing().GetRecoveringFrom() == "" && !o.orders.has(deleteShare, share.GetId())
	hasFiles := r.GetStatus() == tarnv1.Status_STATUS_AVAILABLE && newest(o.history.statesOf(r)) != nil
	return lives && hasFiles && !slices.ContainsFunc(o.log.ReplicasOfShare(share.GetId()), mayHaveData)
}

// expectCopy takes a share, and the place of a replica that is not being deleted.
func (w *world) expectCopy(args []string) error {
	if r := w.replicaNamed(args); r == nil || r.GetStatus() == tarnv1.Status_STATUS_DELETING {
		w.broken(writesAreKept, "%s has no copy on %s", args[0], args[1])
	}
	return nil
}

// expectGivenBack takes a host and the datasets that it has without tarn's marks, mounted. No share may be left.
func (w *world) expectGivenBack(args []string) error {
	for _, name := range args[1:] {
		d, _, exists := w.machine(args[0]).host.pool.Load().Peek(poolName + "/" + name)
		if !exists || d.Local("tarn:replica") != "" || !d.Mounted {
			w.broken(writesAreKept, "%s has not got %s back: %+v", args[0], name, d)
		}
	}
	if left, orders := slices.Collect(w.oracle.log.Shares()), slices.Collect(w.oracle.log.Removals()); len(left)+len(orders) > 0 {
		w.broken(settles, "a deletion has left %v and %v", left, orders)
	}
	return nil
}

func TestLastDataOfAShareAreNotDeleted(t *testing.T) {
	for name, steps := range map[string]string{
		"an idle tree is destroyed": "0s tree a s1 s2 manual \n 0s calm \n 0s idle-with-rpo a 20m \n 20s zfs-destroy a \n" +
			"0s delete-copy a s2 \n 0s expect-copy a s2 \n 0s delete-copy a s2 force \n 0s delete-share a \n 20s expect-given-back s1",
		"a member is destroyed": "0s tree a s1 s2 manual \n 0s calm \n 0s zfs-destroy a/m/n \n 8s delete-copy a s2 \n 5s expect-copy a s2",
		"the pool is lost":      "0s share a s1 dr manual \n 0s copy a s2 \n 0s calm \n 0s lose-pool s1 \n 30s delete-copy a s2 \n 5s expect-copy a s2",
		"the host is off":       "0s share a s1 dr manual \n 0s copy a s2 \n 0s calm \n 0s off s1 \n 31s delete-copy a s2 \n 5s expect-copy a s2",
	} {
		t.Run(name, func(t *testing.T) { replay(t, 1, cluster{Shape: threeNodes, Hosts: 2}, steps) })
	}
}

func TestDeletionGivesAnAdoptedTreeBack(t *testing.T) {
	for name, steps := range map[string]string{
		"on its first host": "0s delete-share a \n 30s expect-given-back s1 a a/m a/m/n",
		"after a promotion": "0s promote a s2 \n 30s delete-share a \n 30s expect-given-back s2 a a/m a/m/n",
		"by force":          "0s delete-copy a s2 \n 20s off s1 \n 0s delete-share a \n 10s boot s1 \n 1m expect-given-back s1 a a/m a/m/n",
		"by force, later": "0s delete-copy a s2 \n 20s isolate s1 \n 0s delete-share a \n 0s off s1 \n 0s delete-share a \n" +
			"0s mend-links \n 10s boot s1 \n 1m expect-given-back s1 a a/m a/m/n",
	} {
		t.Run(name, func(t *testing.T) {
			replay(t, 1, cluster{Shape: threeNodes, Hosts: 2}, "0s tree a s1 s2 manual \n 0s calm \n"+steps)
		})
	}
}

func TestDeletionDuringAnUpgradeDestroysNoTree(t *testing.T) {
	replay(t, 1, cluster{Shape: threeNodes, Hosts: 2, OldNode: "n2"}, `
		0s tree a s1 s2 manual
		0s calm
		0s delete-copy a s2
		20s off s1
		0s delete-share a
		0s expect-members a m m/n
	`)
}

func TestSourceOfABackupThatIsDeletedByForceKeepsItsHistory(t *testing.T) {
	replay(t, 1, cluster{Shape: threeNodes, Hosts: 2}, `
		0s backup a s1 s2 manual
		0s calm
		1m delete-copy a s2
		10s off s1
		0s delete-share a
		10s boot s1
		1m await
	`)
}
