package sim

import (
	"context"
	"errors"
	"slices"
	"testing"

	tarnv1 "tarn/proto/tarn/v1"
	"tarn/zfs"
)

// These hosts report, and cannot serve.

func (w *world) stopNFS(args []string) error {
	w.machine(args[0]).host.noNFS.Store(true)
	return nil
}

func (h *host) probeNFS(context.Context) error {
	if h.noNFS.Load() {
		return errors.New("no answer")
	}
	return nil
}

// refuseACLs takes a served dataset, which gets ACLs, and a host that cannot have them.
func (w *world) refuseACLs(args []string) error {
	w.machine(args[1]).host.noACLs.Store(true)
	return w.serverOf(args[0]).host.pool.Load().Set(byTool, poolName+"/"+args[0], map[string]string{zfs.PropACLType: "posix"})
}

// expectNoACLs takes a share and a host, and demands that its copy there is shown without the ACLs.
func (w *world) expectNoACLs(args []string) error {
	shown, err := ask(w, w.api.Replicas.GetReplica, &tarnv1.GetRequest{Id: w.replicaNamed(args).GetId()})
	if differing := shown.GetObserved().GetDifferingProperties(); !slices.Contains(differing, zfs.PropACLType) {
		w.broken(statementsAreTrue, "the copy is said to lack %q", differing)
	}
	return err
}

// setBack takes a host, an age, and the datasets that are younger. The pool returns to that time, like a restored machine's.
func (w *world) setBack(args []string) error {
	err := w.rollBack(args[:2])
	for _, dataset := range args[2:] {
		err = errors.Join(err, w.zfsDestroy([]string{dataset}))
	}
	return err
}

// createParentDataset takes the name of a tree to come, and its host.
func (w *world) createParentDataset(args []string) error {
	return w.machine(args[1]).host.pool.Load().Create(byTool, poolName+"/"+args[0], map[string]string{zfs.PropCanMount: "off"}, false)
}

func (o *oracle) isDestroyed(share *tarnv1.Share) bool {
	return !o.ledgerOf(share.GetId()).destroyed.IsZero()
}

// isOnlyTrouble reports whether all links and machines work, except perhaps for the NFS server of one.
func (s *service) isOnlyTrouble(owner *machine) bool {
	troubled := func(m *machine) bool { return !s.hosts[m].led.lasts(learningTime) || m != owner && m.host.any() }
	others := owner.host.slowsReplication() || owner.host.busy.Load() || owner.host.slow.Load()
	return len(s.w.net.dropped)+len(s.w.net.blocked) == 0 && !others && !slices.ContainsFunc(s.w.hosts, troubled)
}

// leavesDeadServer holds for the first promotion of a share that has a client. After others it may have to wait.
func (s *service) leavesDeadServer(share *tarnv1.Share, _ *shareFacts) bool {
	o := &s.w.oracle
	owner := o.hostOf(o.ownerOf(share))
	if owner == nil || !owner.host.noNFS.Load() || share.GetExtraSpecs()["tarn:auto_failover"] == "" {
		return false
	}
	hasClient := len(slices.Collect(o.log.AccessRulesOfShare(share.GetId()))) > 0
	return hasClient && share.GetFencing().GetEpoch() == 1 && len(o.copiesOf(share)) > 0 && s.isOnlyTrouble(owner)
}

func (s *service) isForcedFromNothing(share *tarnv1.Share, _ *shareFacts) bool {
	fencing := share.GetFencing()
	forced := fencing.GetConsent() != nil || fencing.GetPreparing().GetConsent() != nil
	return s.w.oracle.isDestroyed(share) && isMoving(share) && forced && s.healthy.holds()
}

func TestCopyTakesOverFromADestroyedTree(t *testing.T) {
	for _, shape := range []shape{twoServers, withWitness} {
		replay(t, 1, cluster{Shape: shape, Hosts: 2}, `
			0s tree a s1 s2 auto
			0s calm
			0s zfs-destroy a
			90s expect-problem SHARE_NOT_SERVED
			0s force a s2
			20s expect-server a s2
			0s expect-members a m m/n
		`)
	}
}

func TestCopyTakesOverFromADestroyedParentDataset(t *testing.T) {
	replay(t, 1, cluster{Shape: twoServers, Hosts: 2}, `
		0s parent-dataset a s1
		0s tree a s1 s2 manual
		0s calm
		0s zfs-destroy a
		40s force a s2
		20s expect-server a/m/n s2
	`)
}

func TestShareWaitsForAnNFSServerThatAnswers(t *testing.T) {
	replay(t, 1, cluster{Shape: withWitness, Hosts: 2}, `
		0s tree a s1 s2 auto
		0s allow a 10.0.0.0/24
		0s calm
		0s nfs-down s2
		0s nfs-down s1
		100s expect-server a s1
	`)
}

func TestShareLeavesADeadNFSServerAndDoesNotReturn(t *testing.T) {
	replay(t, 1, cluster{Shape: withWitness, Hosts: 2}, `
		0s tree a s1 s2 auto
		0s share b s1 dr manual
		0s copy b s2
		0s allow a 10.0.0.0/24
		0s allow b 10.0.1.0/24
		0s calm
		0s nfs-down s1
		55s expect-server a s1
		45s expect-server a s2
		0s expect-problem SHARE_NOT_SERVED
		0s nfs-down s2
		100s expect-server a s2
	`)
}

func TestCopyWithoutTheACLsIsServedOnlyOnceItHasThem(t *testing.T) {
	replay(t, 1, cluster{Shape: withWitness, Hosts: 2}, `
		0s tree a s1 s2 auto
		0s calm
		0s refuse-acls a/m s2
		70s off s1
		60s expect-no-server a
		0s fail-over s1
		0s promote-or-fail-over a s2
		20s expect-no-server a
		0s expect-no-acls a s2
		0s force a s2
		20s expect-server a s2
		0s expect-no-server a/m
		0s mend-disks
		40s expect-server a/m s2
	`)
}

func TestShareWithoutItsACLsCanBeForcedBack(t *testing.T) {
	replay(t, 1, cluster{Shape: withWitness, Hosts: 2}, `
		0s tree a s1 s2 manual
		0s calm
		0s refuse-acls a/m s2
		70s off s1
		60s force a s2
		20s expect-no-server a/m
		0s boot s1
		60s force a s1
		100s expect-server a/m s1
		0s expect-no-acls a s2
		0s mend-disks
	`)
}

func TestRollbackTakesNoMemberAway(t *testing.T) {
	replay(t, 1, cluster{Shape: twoServers, Hosts: 2}, `
		0s tree a s1 s2 manual
		0s calm
		20s zfs-create a/z
		40s pause-writes a
		0s pause-writes a/m
		0s pause-writes a/m/n
		0s pause-writes a/z
		5s set-back s1 10s a/z
		150s expect-members a m m/n z
		0s restart s2
		30s expect-members a m m/n z
		0s force a s2
		30s expect-server a/z s2
	`)
}
