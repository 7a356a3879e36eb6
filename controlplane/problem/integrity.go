package problem

import (
	"cmp"
	"time"

	"tarn/internal/display"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/raftfsm"
)

func aboutPool(h *tarnv1.Host, pool string) *tarnv1.ProblemResource {
	return &tarnv1.ProblemResource{Kind: tarnv1.ResourceKind_RESOURCE_KIND_POOL, Id: h.GetId(), Name: h.GetName() + "#" + pool}
}

// checkIntegrity finds the errors and the overdue scrubs of a host's pools, also of those that are away.
func (t *tally) checkIntegrity(h *tarnv1.Host) {
	for _, p := range h.GetPools() {
		if i := raftfsm.PoolIntegrity(h, p.GetName(), ""); i != nil {
			t.checkPoolErrors(h, i)
			t.checkScrub(h, i)
		}
	}
}

func (t *tally) checkPoolErrors(h *tarnv1.Host, i *tarnv1.PoolIntegrity) {
	pool := i.GetPool()
	f, text := finding{kind: tarnv1.ProblemKind_PROBLEM_KIND_DATA_DAMAGED, about: aboutPool(h, pool), command: "zpool status -v " + pool}, ""
	switch i.GetDataErrors() {
	case tarnv1.DataErrors_DATA_ERRORS_UNNAMED:
		text = "cannot read some data: ZFS does not say whose, so any replica there may be damaged. If datasets are locked, `zfs load-key` lets `%[3]s` name them. See `tarn runbook damaged data`."
	case tarnv1.DataErrors_DATA_ERRORS_NAMED:
		text = "cannot read some data: `%[3]s` there names them. See `tarn runbook damaged data`."
	case tarnv1.DataErrors_DATA_ERRORS_ASIDE:
		f.kind, f.command = tarnv1.ProblemKind_PROBLEM_KIND_POOL_ERRORS, "tarn replica divergent list --all"
		text = "cannot read some data of divergent copies: no replica is affected. When you no longer need their states, purge those of `%[3]s`, and run `zpool scrub %[1]s` twice."
	default:
		if f.kind = tarnv1.ProblemKind_PROBLEM_KIND_POOL_ERRORS; !i.GetChecksumErrors() {
			return
		}
		text = "has had checksum errors: all data can be read, but a disk may be failing. `%[3]s` there names it; replace it, or run `zpool clear %[1]s`."
	}
	t.addProblem(f, "pool %s of host %s "+text, pool, h.GetName(), f.command)
}

// checkScrub adds a problem if a pool has had a copy for longer than ScrubWithin, and no clean scrub in that time.
func (t *tally) checkScrub(h *tarnv1.Host, i *tarnv1.PoolIntegrity) {
	limit := t.now.Add(-t.ScrubWithin)
	if t.ScrubWithin == 0 || i.GetCleanScrubAt().AsTime().After(limit) || i.GetDataErrors() != tarnv1.DataErrors_DATA_ERRORS_UNSPECIFIED {
		return
	}
	for r := range t.View.ReplicasOnHost(h.GetId()) {
		if r.GetPool() == i.GetPool() && r.GetReplicaState() != tarnv1.ReplicaState_REPLICA_STATE_ACTIVE && r.GetCreatedAt().AsTime().Before(limit) {
			f := finding{kind: tarnv1.ProblemKind_PROBLEM_KIND_SCRUB_OVERDUE, about: aboutPool(h, i.GetPool()), command: "zpool scrub " + i.GetPool()}
			t.addProblem(f, "pool %s of host %s has had no clean scrub since %s: its copies may be unreadable. Run `%s` there.",
				i.GetPool(), h.GetName(), cmp.Or(i.GetCleanScrubAt(), r.GetCreatedAt()).AsTime().Format(time.DateOnly), f.command)
			return
		}
	}
}

// addDamage adds the problem of a replica that is damaged, with the remedy for its role.
func (t *tally) addDamage(f finding, s *tarnv1.Share, r *tarnv1.Replica, e *tarnv1.ReplicaError) {
	f.kind, f.command = tarnv1.ProblemKind_PROBLEM_KIND_DATA_DAMAGED, "tarn runbook damaged data"
	advice := "Get the files back from a copy; see `" + f.command + "`"
	switch top, _ := t.View.Replica(t.View.Promotable(r)); {
	case r.GetReplicaState() == tarnv1.ReplicaState_REPLICA_STATE_ACTIVE:
	case t.Actions.Mend(top) != nil:
		advice = "It cannot be sent anew now; see `" + f.command + "`"
	default:
		f.command = "tarn replica mend " + top.GetId()
		advice = "Run `" + f.command + "`, which keeps its history"
	}
	if r.GetComparison().GetResult() == tarnv1.ComparisonResult_COMPARISON_RESULT_DIFFERENT {
		advice += ". The active replica may be the wrong one"
	}
	if len(r.GetComparison().GetObjects()) > 0 && t.Who.IsOperator() {
		advice += "; `tarn replica verify " + r.GetId() + " --last` names the files"
	}
	t.addProblem(f, "%s is damaged: %s. %s.", t.replicaText(s, r), ended(e.GetMessage()), advice)
}

type hostPool struct{ hostID, pool string }

// checkRoutineCopies adds a problem for each pool that is short of space, and has history that was put aside.
func (t *tally) checkRoutineCopies() {
	for h := range t.View.Hosts() {
		for _, p := range h.GetPools() {
			size := t.routine[hostPool{h.GetId(), p.GetName()}]
			if size == 0 {
				continue
			}
			if report, _ := t.Soft.Pool(h.GetId(), p.GetName()); len(report.GetShortages()) > 0 || report.GetTotalCapacityGib() > 0 && display.NearlyFull(p, report.GetFreeCapacityGib(), report.GetTotalCapacityGib()) {
				f := finding{kind: tarnv1.ProblemKind_PROBLEM_KIND_DIVERGENT_COPIES, about: aboutPool(h, p.GetName()), command: "tarn replica divergent list --all"}
				t.addProblem(f, "pool %s of host %s is short of space: states that were put aside take %s. Run `%s`, and purge those that you do not need.", p.GetName(), h.GetName(), display.Bytes(size), f.command)
			}
		}
	}
}
