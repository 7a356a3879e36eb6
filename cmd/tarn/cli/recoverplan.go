package cli

import (
	"cmp"
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"

	"tarn/cmd/tarn/command"
	"tarn/internal/hostpool"
	tarnv1 "tarn/proto/tarn/v1"
)

// printRecovery prints the shares of a plan.
func printRecovery(w io.Writer, req *tarnv1.RecoverSharesRequest, plan *tarnv1.Recovery) {
	for _, s := range plan.GetShares() {
		verb := map[tarnv1.RecoveryKind]string{
			tarnv1.RecoveryKind_RECOVERY_KIND_LOST: "comes back", tarnv1.RecoveryKind_RECOVERY_KIND_FOUND: "is not in the cluster, and comes back without access rules",
			tarnv1.RecoveryKind_RECOVERY_KIND_NEW: "is a new share, without the former path, address and access rules, and without a copy", tarnv1.RecoveryKind_RECOVERY_KIND_BEGUN: "is back, or on its way",
		}[s.GetKind()]
		if len(s.GetRecorded()) > 0 && s.GetKind() == tarnv1.RecoveryKind_RECOVERY_KIND_NEW {
			verb = "comes back from the backup " + strconv.Quote(cmp.Or(firstRow(s).GetName(), s.GetName())) + ", and is no share afterwards"
		}
		fmt.Fprintf(w, "%q %s: %s with %s, %s\n", s.GetName(), verb, command.Plural(int(s.GetDatasets()), "dataset"), command.Plural(int(s.GetStates()), "state"), bytesText(s.GetUsedBytes()))
		if s.GetKind() != tarnv1.RecoveryKind_RECOVERY_KIND_BEGUN || s.GetObstacle() != "" {
			printRecovered(w, req, s)
		} else if req.GetBeside() && req.GetInto() == "" {
			fmt.Fprintln(w, "  --into DATASET makes another share of the copy")
		}
	}
	if slices.ContainsFunc(plan.GetShares(), func(s *tarnv1.RecoveredShare) bool { return len(s.GetRecorded()) == 0 }) {
		fmt.Fprintln(w, "No recovered state is pruned for 30 days. A recovery from an off-site host withdraws all orders that wait there.")
	}
	if slices.ContainsFunc(plan.GetShares(), hasFormerHosts) {
		fmt.Fprintln(w, formerHostsWarning)
	}
}

func printRecovered(w io.Writer, req *tarnv1.RecoverSharesRequest, s *tarnv1.RecoveredShare) {
	backup := len(s.GetRecorded()) > 0
	if backup {
		fmt.Fprintf(w, "  it is the dataset %s on %s, and arrives without being mounted\n", s.GetDataset(), req.GetToHost())
	} else if s.GetDataset() != "" {
		fmt.Fprintf(w, "  it is the dataset %s on %s, at %s\n", s.GetDataset(), req.GetToHost(), command.Printable(cmp.Or(s.GetPath(), "its own mountpoint")))
	}
	fmt.Fprintf(w, "  it goes on from the state of %s\n", stampText(s.GetMoment()))
	if s.GetKind() == tarnv1.RecoveryKind_RECOVERY_KIND_NEW && !s.GetGroup() && !backup {
		fmt.Fprintln(w, "  a quota or refquota that it had in a tree returns with `tarn share unmanage`")
	}
	if s.GetLosesEncryption() {
		fmt.Fprintln(w, "  it is stored UNENCRYPTED there, although its copy or its new parent is encrypted; a pool with a key at its top would encrypt it")
	}
	printNewerCopies(w, req, s)
	printRows(w, s.GetRows())
	if first := s.GetEarliest(); first != nil && !first.AsTime().Equal(s.GetMoment().AsTime()) {
		fmt.Fprintf(w, "  each dataset has its newest state at or before that time; the oldest of those is of %s\n", stampText(first))
	}
	if s.GetNoCommonMoment() {
		fmt.Fprintln(w, "  no moment is recorded that all members have. Each goes on from its newest state, so they may not fit together")
	}
	if changed := s.GetMembersChangedSince(); len(changed) > 0 {
		fmt.Fprintf(w, "  the tree is not the one of that moment, since these left it or were renamed later: %s; --at TIME gives that one\n", command.SomeOf(changed))
	}
	if newer := s.GetNewerMembers(); len(newer) > 0 {
		fmt.Fprintf(w, "  that is the newest moment that all members have. The later states of %s become divergent copies; --newest serves them instead\n", command.SomeOf(newer))
	}
	if s.GetGroup() && !backup {
		fmt.Fprintf(w, "  unless you are root on that host, first run there: tarn allow-dataset -r %s %s\n", shellWord(s.GetDataset()), shellWord(treePath(s)))
	}
	if len(s.GetGivenUp()) > 0 {
		fmt.Fprintf(w, "  its replicas on %s count as lost\n", strings.Join(s.GetGivenUp(), ", "))
	}
	if s.GetObstacle() != "" {
		fmt.Fprintf(w, "  it cannot come back now: %s\n", command.Sentence(s.GetObstacle()))
	}
}

// printNewerCopies names the copies that have later states than the chosen one, with the command that uses each.
func printNewerCopies(w io.Writer, req *tarnv1.RecoverSharesRequest, s *tarnv1.RecoveredShare) {
	for _, c := range s.GetNewerCopies() {
		from := c.GetHost() + "#" + c.GetPool()
		if c.GetNewestAt() == nil {
			fmt.Fprintf(w, "  %s may have a copy with later states: its host does not answer, or the pool is not imported\n", from)
			continue
		}
		advice := "tarn recover " + c.GetShareId() + " --from " + shellWord(from)
		if c.GetOffsite() && !req.GetBeside() {
			advice = "tarn offsite recover " + shellWord(from) + " " + c.GetShareId()
		}
		fmt.Fprintf(w, "  %s has later states, up to %s. To go on from those instead: %s --to %s\n",
			from, stampText(c.GetNewestAt()), advice, shellWord(req.GetToHost()))
	}
}

// printLeft names each copy that a recovery leaves behind, with the command that brings it.
func printLeft(w io.Writer, req *tarnv1.RecoverSharesRequest, plan *tarnv1.Recovery) {
	host := hostpool.Host(req.GetFromHost())
	for _, c := range plan.GetLeft() {
		if c.GetReason() == tarnv1.LeftReason_LEFT_REASON_NO_COPY && c.GetMissing() {
			fmt.Fprintf(w, "not recovered: %s has no copy of %q. Another host or disk may have one: tarn recover %s --from HOST\n", req.GetFromHost(), c.GetName(), shellWord(c.GetName()))
			continue
		} else if c.GetReason() == tarnv1.LeftReason_LEFT_REASON_EXCLUDED {
			fmt.Fprintf(w, "not in the copy: %q is excluded, or belongs to another share\n", c.GetName())
			continue
		} else if c.GetReason() == tarnv1.LeftReason_LEFT_REASON_NO_COPY {
			fmt.Fprintf(w, "not recovered: %q is lost, and %s has no complete copy that fits\n", c.GetName(), host)
			continue
		}
		kind := map[tarnv1.LeftReason]string{
			tarnv1.LeftReason_LEFT_REASON_DIVERGENT: "a divergent copy", tarnv1.LeftReason_LEFT_REASON_FORMER: "a former share or member",
			tarnv1.LeftReason_LEFT_REASON_OLDER: "an older copy", tarnv1.LeftReason_LEFT_REASON_UNLABELLED: "a copy without a description",
			tarnv1.LeftReason_LEFT_REASON_BACKUP: "a backup", tarnv1.LeftReason_LEFT_REASON_NO_STATE: "a dataset without such a state, but",
			tarnv1.LeftReason_LEFT_REASON_NOT_ASKED: "a dataset below it", tarnv1.LeftReason_LEFT_REASON_MOVED: "a dataset that was moved there later,",
		}[c.GetReason()]
		fmt.Fprintf(w, "left behind: %q, %s with states up to %s. To get it: tarn recover %s --from %s\n",
			c.GetName(), kind, stampText(c.GetNewestAt()), shellWord(c.GetDataset()), host)
	}
	for _, pool := range plan.GetAbsentPools() {
		fmt.Fprintf(w, "pool %s of %s is not imported, so its copies are not known\n", pool, host)
	}
}
