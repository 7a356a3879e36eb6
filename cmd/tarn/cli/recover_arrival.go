package cli

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"slices"
	"strings"
	"text/tabwriter"
	"time"

	"connectrpc.com/connect"

	"tarn/agent/naming"
	"tarn/agent/rootcmd"
	"tarn/cmd/tarn/command"
	tarnv1 "tarn/proto/tarn/v1"
)

func firstRow(s *tarnv1.RecoveredShare) *tarnv1.RecoveredDataset {
	return cmp.Or(append(s.GetRows(), nil)...)
}

// printRows prints the datasets of a group that come back.
func printRows(w io.Writer, rows []*tarnv1.RecoveredDataset) {
	if len(rows) < 2 && !slices.ContainsFunc(rows, (*tarnv1.RecoveredDataset).GetPutAside) {
		return
	}
	table := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
	for _, row := range rows {
		size := bytesText(row.GetUsedBytes())
		if row.GetWithoutHistory() {
			size = "up to " + size + ", without its history"
		}
		fmt.Fprintf(table, "    %s\t%s\t%s\n", command.Printable(row.GetName()), stampText(row.GetState().GetTakenAt()), size+asideText(row.GetPutAside()))
	}
	_ = table.Flush() // the plan goes to the terminal
}

// asideText returns the remark on a state from a divergent copy.
func asideText(aside bool) string {
	if aside {
		return "  (was put aside later)"
	}
	return ""
}

// checkArrived has the receiving host compare its datasets with the rows of a plan.
func (a *app) checkArrived(ctx context.Context, host string, plan *tarnv1.Recovery) error {
	const atOnce = 200
	for _, s := range plan.GetShares() {
		for some := range slices.Chunk(expectedStates(s), atOnce) {
			answer, err := a.api.Replicas.CheckRecovery(ctx, &tarnv1.CheckRecoveryRequest{Host: host, Dataset: s.GetDataset(), Expected: some})
			switch {
			case err != nil:
				return fail(exitUnavailable, "the result could not be compared with the plan: %w", err).next("`zfs list -r -t all %s` on %s shows it", shellWord(s.GetDataset()), host)
			case len(answer.GetMissing()) > 0:
				return fail(exitFailure, "the recovery of %q has ended without %s", s.GetName(), command.SomeOf(answer.GetMissing())).
					next("its share may have been deleted; repeat the command with another --into")
			}
		}
	}
	return nil
}

// expectedStates returns the states that the datasets of a recovered share must have.
func expectedStates(s *tarnv1.RecoveredShare) (all []*tarnv1.ExpectedState) {
	if s.GetObstacle() != "" || s.GetKind() == tarnv1.RecoveryKind_RECOVERY_KIND_BEGUN && len(s.GetRecorded()) == 0 {
		return nil // it may have been in use for long
	}
	for _, row := range s.GetRows() {
		want := &tarnv1.ExpectedState{Dataset: row.GetDataset(), State: row.GetState()}
		if s.GetKind() != tarnv1.RecoveryKind_RECOVERY_KIND_NEW { // the copy may have later snapshots than the share
			want.State = &tarnv1.RecoveryGoal{Guid: row.GetState().GetGuid()}
		}
		if row.GetDataset() != "" {
			all = append(all, want)
		}
	}
	return all
}

// formerRootFor returns the dataset of a pool in which its backup arrives. The members are renamed afterwards, so it has
// a name that none of them has.
func formerRootFor(pool string, s *tarnv1.RecoveredShare) string {
	name := naming.FormerRoot
	for n := 2; s.GetRecorded()[s.GetDataset()+"/"+name] != nil; n++ {
		name = fmt.Sprint(naming.FormerRoot, "-", n)
	}
	return pool + "/" + name
}

// checkPool refuses a recovery into a pool unless that is of a pool's backup. With look it also refuses a pool of this
// machine that is in use, since it gets the properties of the former root.
func (c *recoverFlags) checkPool(plan *tarnv1.Recovery, look bool) error {
	if c.pool == "" {
		return nil
	}
	for _, s := range plan.GetShares() {
		if source := s.GetRecorded()[s.GetDataset()].GetName(); source == "" || strings.Contains(source, "/") {
			return usage("only the backup of a whole pool can come back as a pool").next("name a dataset, as in --into %s/restored", c.pool)
		}
	}
	if !look || slices.ContainsFunc(plan.GetShares(), func(s *tarnv1.RecoveredShare) bool { return s.GetObstacle() != "" }) {
		return nil // an obstacle refuses it, and a dry run still prints the steps after an arrival
	}
	if used := rootcmd.DatasetInUse(c.pool); used != "" {
		return fail(exitRefused, "pool %s is not empty: it has %s", c.pool, used).next("name an empty pool, or a dataset, as in --into %s/restored", c.pool)
	}
	return nil
}

// finishBackups prints the commands that make the recovered backups usable. With run, it runs the harmless ones.
func (c *recoverFlags) finishBackups(a *app, host string, plan *tarnv1.Recovery, run bool) error {
	w := a.stdout
	if a.Output != "table" { // stdout has one document
		w = a.stderr
	}
	for _, s := range plan.GetShares() {
		if len(s.GetRecorded()) == 0 || s.GetObstacle() != "" && !c.DryRun {
			continue
		}
		unset, err := c.finishBackup(a, s, run)
		if err != nil {
			return err
		}
		if !c.DryRun {
			fmt.Fprintf(a.stderr, "%q is back on %s\n", s.GetName(), host)
		}
		if c.pool != "" {
			fmt.Fprintf(a.stderr, "the files of the former root itself, if it had any, are in the dataset %s. To use them, with its key loaded if it has one:\n"+
				"  for p in readonly=off canmount=on mountpoint=/%[1]s; do zfs set $p %[1]s; done; zfs mount -a\n", s.GetDataset())
		}
		_, moved := rootcmd.Arrival(s.GetRecorded()).AsPool(c.pool)
		printNextSteps(w, moved, host, unset)
	}
	return nil
}

// finishBackup returns the harmless steps after a backup's arrival that are left to do. With run, those are the failed ones.
func (c *recoverFlags) finishBackup(a *app, s *tarnv1.RecoveredShare, run bool) (left [][]string, _ error) {
	all := rootcmd.Arrival(s.GetRecorded())
	if !run {
		renames, moved := all.AsPool(c.pool)
		return append(renames, moved.Steps(true)...), nil
	}
	err := all.Finish(c.pool, func(step []string, err error) {
		left = append(left, step)
		fmt.Fprintln(a.stderr, command.Printable(err.Error()))
	})
	if err != nil {
		return nil, fail(exitFailure, "the data are in %s, and could not be renamed: %w", s.GetDataset(), err).
			next("the same command with --dry-run prints the steps")
	}
	return left, nil
}

// unreadableAdvice returns the way around the error of a replica that is being recovered, if its source may be damaged.
func unreadableAdvice(r *tarnv1.Replica) string {
	switch r.GetObserved().GetError().GetCode() {
	case tarnv1.ReplicaErrorCode_REPLICA_ERROR_CODE_STREAM_CORRUPT, tarnv1.ReplicaErrorCode_REPLICA_ERROR_CODE_SOURCE_UNREACHABLE, // a send that fails cuts its stream short
		tarnv1.ReplicaErrorCode_REPLICA_ERROR_CODE_STORAGE_UNRESPONSIVE:
		return ". If the copy is damaged, `tarn recover` with --no-history and another --into skips its old states, and `tarn file` on its host reads the sound files"
	default:
		return ""
	}
}

// checkSource returns an error if the copy from which a share is being recovered has been deleted, so that its data
// never come. If that copy only fails, p gets the cluster's advice.
func (a *app) checkSource(ctx context.Context, s *tarnv1.Share, p *progress) error {
	id := s.GetFencing().GetRecoveringFrom()
	if id == "" {
		return nil
	}
	source, err := a.api.Replicas.GetReplica(ctx, &tarnv1.GetRequest{Id: id})
	if source.GetObserved().GetError() != nil {
		p.text = s.GetServing().GetReason()
	}
	if connect.CodeOf(err) != connect.CodeNotFound {
		return err
	}
	// The record of a borrowed copy also goes when the recovery ends.
	if s, err = a.api.Shares.GetShare(ctx, &tarnv1.GetRequest{Id: s.GetId()}); s.GetFencing().GetRecoveringFrom() != id {
		return err
	}
	a.Pending = command.Pending{}
	return fail(exitRefused, "the recovery of share %q cannot go on: the copy that it was reading has been deleted", s.GetName()).
		next("`tarn share show %s` says how to go on", s.GetId())
}

// giveUpRecovery ends the recovery of a new share, and reports whether there was one. The copy that it reads stays.
func (a *app) giveUpRecovery(ctx context.Context, s *tarnv1.Share, timeout time.Duration) (bool, error) {
	source := &tarnv1.GetRequest{Id: s.GetFencing().GetRecoveringFrom()}
	if source.GetId() == "" || s.GetMemberName() != "" {
		return false, nil
	}
	if r, _ := a.api.Replicas.GetReplica(ctx, source); r.GetOffsite().GetLentGuid() == 0 {
		return false, nil
	}
	if _, err := a.api.Replicas.DeleteReplica(ctx, &tarnv1.DeleteReplicaRequest{Id: source.GetId()}); err != nil {
		return false, err
	}
	a.SetPending("the recovery ends all the same", "then `tarn share delete "+s.GetId()+" --force` removes its share")
	return true, a.await(ctx, waitFlags{Timeout: timeout}, "its recovery", func(ctx context.Context) (progress, error) {
		if _, err := a.api.Replicas.GetReplica(ctx, source); err != nil {
			return deletionProgress(err)
		}
		return progress{text: "is given up", fraction: -1}, nil
	})
}
