package reconcile

import (
	"cmp"
	"fmt"
	"strings"

	"tarn/internal/compared"
	"tarn/internal/display"
	tarnv1 "tarn/proto/tarn/v1"
)

// flawText describes a flaw to people and to programs. Its remedy may be empty.
type flawText struct {
	why, remedy string
	obstacle    tarnv1.FailoverObstacle
}

var flawTexts = map[flaws]flawText{
	flawActive:     {"it is the active replica", "", tarnv1.FailoverObstacle_FAILOVER_OBSTACLE_IS_ACTIVE},
	flawGoing:      {"it is being removed", "", tarnv1.FailoverObstacle_FAILOVER_OBSTACLE_BEING_REMOVED},
	flawHostDown:   {"its host is down", "start it", tarnv1.FailoverObstacle_FAILOVER_OBSTACLE_HOST_DOWN},
	flawHostLate:   {"its host is down", "start it", tarnv1.FailoverObstacle_FAILOVER_OBSTACLE_HOST_DOWN},
	flawPoolLost:   {"its pool is gone or suspended", "repair or import the pool", tarnv1.FailoverObstacle_FAILOVER_OBSTACLE_POOL_LOST},
	flawUnreported: {"its host has not said yet what it holds", "", tarnv1.FailoverObstacle_FAILOVER_OBSTACLE_NOT_REPORTED},
	flawNoData:     {"it has no data yet", "", tarnv1.FailoverObstacle_FAILOVER_OBSTACLE_NO_DATA},
	flawLostZone:   {"it is in the same zone", "", tarnv1.FailoverObstacle_FAILOVER_OBSTACLE_SAME_ZONE},
	flawKeyUnknown: {"the share is encrypted, and the replica's host has not said yet whether it has the key", "try again in a few seconds",
		tarnv1.FailoverObstacle_FAILOVER_OBSTACLE_KEY_MISSING},
	flawNoKey: {"the share is encrypted, and its key is not on the replica's host, or does not fit", "ask the operator to copy it there",
		tarnv1.FailoverObstacle_FAILOVER_OBSTACLE_KEY_MISSING},
	flawTooOpen: {"local accounts would reach it that do not reach the active replica", "`tarn status` names the directory to close",
		tarnv1.FailoverObstacle_FAILOVER_OBSTACLE_UNPROTECTED},
	flawProperties:             {obstacle: tarnv1.FailoverObstacle_FAILOVER_OBSTACLE_UNPROTECTED},
	flawNoInstant:              {why: "its members are not of one instant yet"},
	flawUnbound:                {why: "the host of the active replica has not confirmed that it would stop for this copy"},
	flawLacksMember:            {obstacle: tarnv1.FailoverObstacle_FAILOVER_OBSTACLE_NO_DATA},
	flawLacksReachableSnapshot: {obstacle: tarnv1.FailoverObstacle_FAILOVER_OBSTACLE_SNAPSHOT_MISSING},

	flawOffsite:       {why: "it is off-site"},
	flawLocal:         {why: "it is a local copy"},
	flawEvacuated:     {why: "its host is evacuated"},
	flawFailed:        {why: "it is in error"},
	flawUnavailable:   {why: "it is not available"},
	flawNotReady:      {why: "it does not follow the active replica yet"},
	flawLacksSnapshot: {why: "it lacks a snapshot that had been replicated"},
	flawNoDeadman:     {why: "the dead-man of the replica's host is not running, so that host gets no lease", remedy: "run `tarn doctor` there"},
	flawNoExport:      {why: "the NFS server of the replica's host is not running, or cannot export it", remedy: "run `tarn doctor` there"},
	flawStorageHangs:  {why: "the storage of the replica or of its source does not respond", remedy: "run `tarn doctor` on both hosts"},
	flawNoBase:        {why: "it can receive no increment", remedy: "`tarn status` names the remedy"},
	flawNoStreams:     {why: "the active replica has got a key of its own, and sends nothing", remedy: "`tarn status` names the remedy"},
	flawDamaged:       {why: "the replica's pool has found data of it that it cannot read", remedy: "promote another replica, or this one by force"},
	flawUnproven:      {why: "it has to be compared with the active replica, since a raised recordsize may have left it with other block sizes"},
	flawSuspect: {why: "the replica's pool cannot read some data, which may be the replica's",
		remedy: "promote another replica, or accept that with --force --reason WHY"},
}

// explainFlaw describes the gravest of a replica's flaws. It names the member that has it.
func (r *round) explainFlaw(s *shareFacts, rep *tarnv1.Replica, all flaws, operator bool) (why, remedy string) {
	flaw := all.gravest()
	if r.ownFlaws(s, rep)&flaw == 0 {
		for m, beside := range r.takers(s, rep) {
			if r.ownFlaws(m, beside)&flaw != 0 {
				why, remedy = r.explainFlaw(m, beside, flaw, operator)
				return fmt.Sprintf("member %q: %s", m.GetName(), why), remedy
			}
		}
	}
	text, report := flawTexts[flaw], s.report(rep.GetId())
	last := compared.Newest(rep, report)
	switch {
	case flaw == flawNoKey && operator && report.GetEncryption() == tarnv1.ReplicaEncryption_REPLICA_ENCRYPTION_INHERITED:
		text.why, text.remedy = "its pool on host "+r.hostName(rep)+" is locked", "run `zfs load-key -r "+rep.GetPool()+"` there"
	case flaw == flawNoKey && operator:
		text.why = "the share is encrypted and its key is not on host " + r.hostName(rep) + ", or does not fit"
		text.remedy = "copy the key file from the active replica's host to " + report.GetKeyFile() + "; the agent loads it by itself"
	case flaw == flawDamaged && compared.Damaged(last):
		text.why, text.remedy = display.Difference(last), "promote another replica, or run `tarn replica mend "+r.view.Promotable(rep)+"` first"
	case flaw == flawProperties:
		text.why = "the replica does not have the share's " + strings.Join(report.GetDifferingProperties(), ", ") + ", so that the wrong people could use its files"
		text.remedy = "`tarn replica show " + rep.GetId() + "` names the remedy"
	case flaw == flawAhead:
		text.why, text.remedy = "the replica is ahead", RollbackAdvice(r.view.Promotable(rep))
	case flaw == flawEvacuated && operator:
		text.remedy = "`tarn host failback " + r.hostName(rep) + "` ends that"
	case flaw == flawUnreachable:
		text.why, text.remedy = "clients would not reach it: "+r.view.ReplicaUnreachable(s.Share, rep), "correct that"
	case flaw == flawNoInstant && r.hasOtherShape(s, rep):
		text.why = "it does not have " + strings.Join(r.offInstant(s, rep), ", ") + " as at its last instant"
	case flaw == flawLacksMember:
		member := r.uncopied(s, rep)
		text.why, text.remedy = fmt.Sprintf("member %q has no copy there", member.GetName()), "promote the group where that member has one"
		if r.view.PresentCopy(member) == nil {
			text.remedy = "`tarn promote " + rep.GetId() + " --force --reason WHY` goes without it"
		}
	case flaw == flawLacksReachableSnapshot:
		for _, lost := range s.lostSnapshots(report) {
			if lost.GetReplicated() && r.replicaHolding(s, lost) != "" {
				text.why = "it lacks snapshot " + cmp.Or(lost.GetName(), lost.GetSnapshotId()) + ", which another replica has"
			}
		}
	}
	if flaw&unprotected != 0 && r.ownerLost(s) { // the copy's report is then about its source
		text.remedy = "after " + r.forceCommand(s, rep) + ", " + text.remedy
	}
	return text.why, cmp.Or(text.remedy, "`tarn replica show "+rep.GetId()+"` says why")
}

// forceCommand returns the command of a forced promotion that needs no further flag.
func (r *round) forceCommand(s *shareFacts, rep *tarnv1.Replica) string {
	flags := "--force --reason WHY"
	if r.ownerLost(s) && r.needsAttestation(s, "") {
		flags += " --attest-host-is-down"
	}
	return "`tarn promote " + r.view.Promotable(rep) + " " + flags + "`"
}

// whyNot returns the description of the gravest of a replica's flaws, which any user of the share may read.
func (r *round) whyNot(s *shareFacts, rep *tarnv1.Replica, all flaws) string {
	why, _ := r.explainFlaw(s, rep, all, false)
	return why
}

// advise returns that description for an operator, with its remedy.
func (r *round) advise(s *shareFacts, rep *tarnv1.Replica, all flaws) string {
	why, remedy := r.explainFlaw(s, rep, all, true)
	return why + "; " + remedy
}
