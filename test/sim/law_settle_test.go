package sim

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"tarn/cmd/tarn/cli"
	"tarn/controlplane/identity"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/zfs"
)

// settlingTime is how long a cluster may take to settle once all is mended.
const settlingTime = 6 * time.Minute

// settle mends all faults. Then each share must be served, each copy must catch up, and each problem that is left must be a
// decision with a command that works.
func (w *world) settle() {
	w.take(step{event: "await"})
	for _, event := range []string{"mend-links", "mend-disks", "plug", "boot"} {
		w.take(step{event: event})
	}
	if old := w.cluster.OldNode; old != "" && w.machine(old).node.old {
		w.take(step{pause: 10 * time.Second, event: "upgrade", args: []string{old}})
	}
	if w.oracle.voidedLog != nil {
		w.restartFollowersOfTheDiscardedLog()
	}
	if slices.ContainsFunc(w.hosts, (*machine).wasTouched) { // only a write makes the copies accept a rollback
		w.take(step{event: "resume-writes"})
		w.take(step{event: "await"})
	}
	if w.oracle.hadMaintenance { // a drain gets the time to remove a replica
		w.wait(30 * time.Second)
	}
	w.awaitRebootedHosts()
	var problems []*tarnv1.Problem
	for begun := time.Now(); w.verdict == nil; w.wait(2 * time.Second) {
		w.must(w.boot(nil)) // an agent may still have been stopping
		w.inviteRefusedHosts()
		w.renameOrphans()
		w.giveUpRecoveries()
		var unsettled error
		if problems, unsettled = w.checkSettled(); unsettled == nil {
			break
		}
		w.excludeOrphan(unsettled.Error())
		w.mendDamagedCopies()
		if time.Since(begun) > time.Minute {
			w.renameNamesakes()
			_ = w.mendBaselessCopies(nil) // the next turn asks again
			w.mountNewDataset(unsettled.Error())
		}
		if time.Since(begun) > settlingTime {
			w.describe()
			w.broken(settles, "%v", unsettled)
		}
	}
	w.oracle.isSettling = true
	w.oracle.checkLossesStay()
	w.oracle.checkFullCopies()
	for _, s := range w.oracle.shares() {
		w.checkStillWorks(s)
	}
	w.oracle.eachLoss(func(l *realLoss) { l.settled = true }) // the commands acknowledge them
	ran := map[string]bool{}                                  // two problems may have the same remedy
	for _, p := range problems {
		if !ran[p.GetCommand()] {
			w.checkCommand(p)
		}
		ran[p.GetCommand()] = true
	}
	w.checkSpoiledAreFound()
}

// hasLostSource reports whether an operator has deleted the copy from which a share is being recovered.
func (o *oracle) hasLostSource(s *tarnv1.Share) bool {
	id := s.GetFencing().GetRecoveringFrom()
	source, _ := o.log.Replica(id)
	lent := zfs.GUID(source.GetOffsite().GetLentGuid())
	return id != "" && (o.orders.has(deleteReplica, id) || o.orders.has(deleteReplica, lent) || o.orders.has(purgeOrphan, lent))
}

// giveUpRecoveries deletes each share whose problem advises that, because an operator has deleted the copy that it was reading.
func (w *world) giveUpRecoveries() {
	for _, s := range w.oracle.shares() {
		if !slices.ContainsFunc(w.oracle.membersOf(s), w.oracle.hasLostSource) {
			continue
		}
		advises := func(p *tarnv1.Problem) bool {
			return strings.Contains(p.GetText(), "`tarn share delete "+s.GetName()+" --force`")
		}
		if slices.ContainsFunc(w.anyStatus(context.Background()).GetProblemDetails(), advises) {
			for _, member := range w.oracle.membersOf(s) {
				w.oracle.orders.give(deleteShare, member.GetId())
			}
			code, output := w.runTarn(context.Background(), []string{"share", "delete", s.GetName(), "--force", "--yes"}, w.nodes...)
			w.note("    the recovery of %s is given up: %d %s", s.GetName(), code, output)
		}
	}
}

// awaitRebootedHosts lets the time pass in which the leader refuses a host that has just been reset, or whose certificate
// has ended. Until it misses that host's former agent, the cluster only seems to be settled.
func (w *world) awaitRebootedHosts() {
	const refusedFor = 20 * time.Second
	for _, m := range w.hosts {
		if left := refusedFor - time.Since(m.ended); left > 0 {
			w.wait(left)
		}
	}
	lacksCertificate := func(m *machine) bool { return w.oracle.isMember(m) && time.Now().After(m.host.certificateEnd()) }
	w.within(time.Minute, func() bool { return !slices.ContainsFunc(w.hosts, lacksCertificate) })
}

// checkStillWorks demands that a settled share can be given a snapshot, and be promoted to a copy, whatever its past.
func (w *world) checkStillWorks(s *tarnv1.Share) {
	expect := func(next step, done func() bool) {
		err := w.take(next)
		if err != nil && w.oracle.hadMaintenance && w.oracle.log.ShareStatus(w.oracle.share(s.GetName())) != tarnv1.Status_STATUS_AVAILABLE {
			return // a drain has begun to move it
		}
		if w.verdict == nil && (err != nil || !w.within(time.Minute, done)) {
			w.describe()
			w.broken(settles, "a healthy cluster does not carry out `%s`: %v", next, err)
		}
	}
	o, name := &w.oracle, s.GetName()
	expect(step{event: "snapshot", args: []string{name, "last"}}, func() bool {
		snap := o.snapshotNamed(name, "last")
		return snap != nil && o.log.SnapshotStatus(snap) == tarnv1.Status_STATUS_AVAILABLE
	})
	if copies := o.copiesOf(o.share(name)); len(copies) > 0 && !o.hadMaintenance && !isBackup(s) && s.GetExtraSpecs()["tarn:replicas"] == "" {
		w.within(time.Minute, o.service.allInSync)
		if target := o.replicaOn(s, copies[0]); target != nil && target != o.ownerOf(o.share(name)) {
			expect(step{event: "promote", args: []string{name, o.placeOf(target).String()}}, func() bool {
				now := o.share(name)
				return o.ownerOf(now).GetId() == target.GetId() && o.serves(now) && o.log.ShareStatus(now) == tarnv1.Status_STATUS_AVAILABLE
			})
		}
	}
}

func isBackup(s *tarnv1.Share) bool { return s.GetExtraSpecs()["tarn:backup"] != "" }

// restartFollowersOfTheDiscardedLog does the step by hand that design/0008-two-servers.md asks for.
func (w *world) restartFollowersOfTheDiscardedLog() {
	w.wait(time.Minute)
	for _, m := range w.hosts {
		if record, _ := w.oracle.log.Host(m.host.id); m.host.offsite || record.GetState() == tarnv1.HostState_HOST_STATE_DOWN {
			w.take(step{event: "restart", args: []string{m.name}})
		}
	}
}

// needsInvitation reports whether a host's certificate has ended before the log has recorded it. By security.md only a person may
// let that host in.
func (o *oracle) needsInvitation(m *machine) bool {
	record, member := o.log.Host(m.host.id)
	end := m.host.certificateEnd()
	return member && time.Now().After(end) && !end.Equal(record.GetCertificateEndsAt().AsTime())
}

// inviteRefusedHosts does the work of `tarn setup --invite --returning`.
func (w *world) inviteRefusedHosts() {
	for _, m := range w.hosts {
		if !w.oracle.needsInvitation(m) || !w.oracle.service.hosts[m].led.lasts(time.Minute) {
			continue
		}
		w.note("    %s is invited again", m.name)
		role := map[bool]identity.Role{false: identity.RoleAgent, true: identity.RoleOffsite}[m.host.offsite]
		w.issue(m.host.disk, identity.Subject{Role: role, ID: m.host.id})
		w.must(w.restart([]string{m.name}))
	}
}

// checkSettled returns the problems that are left, or why the cluster has not settled.
func (w *world) checkSettled() ([]*tarnv1.Problem, error) {
	var unsettled error
	for s := range w.oracle.log.Shares() { // the writes of all shares end together, since a local copy may rest for five minutes
		unsettled = cmp.Or(unsettled, w.oracle.checkShareSettled(s))
	}
	if unsettled != nil {
		return nil, unsettled
	}
	if err := cmp.Or(w.checkTreesFollowed(), w.oracle.checkUsersSnapshots()); err != nil {
		return nil, err
	}
	if w.oracle.absent != nil && w.oracle.voidedLog != nil {
		return nil, errors.New("the two servers have not met")
	}
	status, err := ask(w, w.api.Operator.GetStatus, &tarnv1.GetStatusRequest{})
	problems := slices.DeleteFunc(status.GetProblemDetails(), func(p *tarnv1.Problem) bool {
		return w.cluster.ShortCertificates && p.GetKind() == tarnv1.ProblemKind_PROBLEM_KIND_CERTIFICATE_ENDS // it is said of the last day
	})
	for _, p := range problems {
		if !w.oracle.isWarranted(p) {
			return nil, fmt.Errorf("%s stays: %s", p.GetKind(), p.GetText())
		}
	}
	if err == nil {
		err = w.checkListed()
	}
	return problems, err
}

// checkShareSettled ends the writes of a share once it is served, so that its copies can catch up.
func (o *oracle) checkShareSettled(s *tarnv1.Share) error {
	if !o.serves(s) || isMoving(s) || o.log.ShareStatus(s) != tarnv1.Status_STATUS_AVAILABLE {
		return fmt.Errorf("%s is not served", s.GetName())
	}
	if o.idle[s.GetName()] = true; len(s.GetUncheckedLosses()) > 0 {
		return fmt.Errorf("the former owner of %s has not shown whether it has other writes", s.GetName())
	}
	for _, r := range o.log.ReplicasOfShare(s.GetId()) {
		if o.versionIn(o.hostOf(r), datasetName(r)) != o.ledgerOf(s.GetId()).head {
			return fmt.Errorf("the copy of %s on %s does not catch up", s.GetName(), o.hostOf(r).name)
		}
	}
	return nil
}

// checkCommand runs the command that a problem names, with the real command line.
func (w *world) checkCommand(p *tarnv1.Problem) {
	if w.verdict != nil {
		return
	}
	if code, output := w.tarn(strings.Fields(strings.TrimPrefix(p.GetCommand(), "tarn "))...); code != 0 || p.GetCommand() == "" {
		w.broken(settles, "%s: `%s` ends with %d: %s", p.GetKind(), p.GetCommand(), code, output)
	}
}

// tarn runs the real command line while the cluster runs.
func (w *world) tarn(args ...string) (code int, output string) {
	done := make(chan struct{})
	ctx, cancel := context.WithCancel(context.Background())
	go func() {
		defer close(done)
		code, output = w.runTarn(ctx, args, w.nodes...)
	}()
	w.runUntil(settlingTime, done, func() bool { return false })
	cancel()
	<-done
	return code, output
}

// runTarn runs the command line with the addresses of some nodes. It is safe for any goroutine.
func (w *world) runTarn(ctx context.Context, args []string, nodes ...*machine) (code int, output string) {
	config := filepath.Join(w.dir, "desk", strings.Join(namesOf(nodes), "-")+".toml")
	text := fmt.Sprintf("addresses = [\"%s\"]\npki = \"pki\"\n", strings.Join(addressesOf(nodes), `", "`))
	if err := os.WriteFile(config, []byte(text), 0o600); err != nil {
		return 1, err.Error()
	}
	var out strings.Builder
	code = cli.Program{Dial: w.desk.dial}.Run(ctx, args, []string{"TARN_CONFIG=" + config}, strings.NewReader(""), &out, &out)
	return code, out.String()
}
