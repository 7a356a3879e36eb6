package api_test

import (
	"cmp"
	"fmt"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"tarn/controlplane/api"
	"tarn/controlplane/problem"
	raftv1 "tarn/proto/tarn/raft/v1"
	tarnv1 "tarn/proto/tarn/v1"
)

// reportWithPool reports one replica, on a pool of 100 GiB with some free.
func (s *server) reportWithPool(r *tarnv1.Replica, free float64, said *tarnv1.ReplicaReport) {
	said.ReplicaId, said.ShareId, said.Ready, said.HeadGuid, said.ObservedEpoch = r.GetId(), r.GetShareId(), true, 7, 1
	s.Soft.Report(&tarnv1.ReportRequest{
		HostId: r.GetHostId(), SessionId: "first", Sequence: uint64(time.Now().UnixNano()), Full: true, Replicas: []*tarnv1.ReplicaReport{said},
		Pools: []*tarnv1.PoolReport{{Name: r.GetPool(), TotalCapacityGib: 100, FreeCapacityGib: free}},
	}, time.Now())
}

func TestUnnamedDamageAndMending(t *testing.T) {
	t.Parallel()
	s := newServer(t)
	share, target := s.AddPromotableShare(s.Operator())
	owner, _ := s.FSM.View().Replica(s.Fencing(share).GetOwnerReplicaId())
	api := s.Operator().Replicas
	mend := func(r *tarnv1.Replica, want string) {
		t.Helper()
		for _, dry := range []bool{true, false} {
			_, err := api.MendReplica(t.Context(), &tarnv1.MendReplicaRequest{Id: r.GetId(), DryRun: dry})
			if stored, _ := s.FSM.View().Replica(r.GetId()); !strings.Contains(fmt.Sprint(err), want) || (stored.GetDamagedGuid() == 9) != (err == nil && !dry) {
				t.Errorf("dry %t: %v, want %q; ordered %d", dry, err, want, stored.GetDamagedGuid())
			}
		}
	}
	s.reportWithPool(owner, 50, &tarnv1.ReplicaReport{Writable: true, UsedBytes: 20 << 30})
	s.reportWithPool(target, 15, &tarnv1.ReplicaReport{DatasetGuid: 9})
	mend(target, "no known damage")
	s.noteHost(&raftv1.HostTransition{Id: target.GetHostId(), State: tarnv1.HostState_HOST_STATE_UP, Integrity: []*tarnv1.PoolIntegrity{{Pool: target.GetPool(), DataErrors: tarnv1.DataErrors_DATA_ERRORS_UNNAMED}}})
	_, err := api.PromoteReplica(t.Context(), &tarnv1.PromoteReplicaRequest{Id: target.GetId()})
	if !strings.Contains(fmt.Sprint(err), "--force") || !s.hasProblem(tarnv1.ProblemKind_PROBLEM_KIND_DATA_DAMAGED, "any replica") {
		t.Errorf("the promotion: %v; %v", err, s.problems())
	}
	mend(owner, "is active")
	mend(target, "needs up to 20")
	s.reportWithPool(owner, 50, &tarnv1.ReplicaReport{Writable: true, Damaged: true})
	mend(target, "the best that is left")
	s.reportWithPool(owner, 50, &tarnv1.ReplicaReport{Writable: true, UsedBytes: 1 << 30})
	mend(target, "<nil>")
}

func TestAsideStatesOfABackupAreRoutine(t *testing.T) {
	t.Parallel()
	s := newServer(t)
	_, target := s.AddPromotableShare(s.Operator())
	s.MustPropose(&raftv1.Command{Verb: &raftv1.Command_Transitions{Transitions: &raftv1.Transitions{Replicas: []*raftv1.ReplicaTransition{{
		Id: target.GetId(), SetDivergentCopies: true, DivergentCopies: []*tarnv1.DivergentCopy{{Dataset: target.GetPool() + "/x", Guid: 1, UsedBytes: 1 << 30, Backup: true}},
	}}}}})
	for free, want := range map[float64]bool{50: false, 1: true} {
		if s.reportWithPool(target, free, &tarnv1.ReplicaReport{}); s.hasProblem(tarnv1.ProblemKind_PROBLEM_KIND_DIVERGENT_COPIES, "") != want {
			t.Errorf("with %v GiB free: %v", free, s.problems())
		}
	}
}

func TestProblemAccountsForEveryDivergentCopy(t *testing.T) {
	t.Parallel()
	s := newServer(t)
	_, target := s.AddPromotableShare(s.Operator())
	copies := []*tarnv1.DivergentCopy{{Dataset: target.GetPool() + "/x", Guid: 1, Backup: true}, {Dataset: target.GetPool() + "/y", Guid: 2}}
	s.MustPropose(&raftv1.Command{Verb: &raftv1.Command_Transitions{Transitions: &raftv1.Transitions{Replicas: []*raftv1.ReplicaTransition{{
		Id: target.GetId(), SetDivergentCopies: true, DivergentCopies: copies,
	}}}}})
	if !s.hasProblem(tarnv1.ProblemKind_PROBLEM_KIND_DIVERGENT_COPIES, "The list has 1 more") {
		t.Error(s.problems())
	}
}

func TestThingsThatEnd(t *testing.T) {
	t.Parallel()
	s := newServer(t)
	_, target := s.AddPromotableShare(s.Operator())
	inDays := func(n time.Duration) *timestamppb.Timestamp {
		return timestamppb.New(time.Now().Add(n * 24 * time.Hour))
	}
	for want, c := range map[string]struct {
		node        problem.NodeUpkeep
		pool        *tarnv1.PoolIntegrity
		scrubWithin time.Duration
	}{
		"":                 {node: problem.NodeUpkeep{AuthorityEnds: inDays(400)}, pool: &tarnv1.PoolIntegrity{CleanScrubAt: inDays(1)}, scrubWithin: 1},
		"AUTHORITY_ENDS":   {node: problem.NodeUpkeep{AuthorityEnds: inDays(360)}, scrubWithin: time.Hour},
		"CERTIFICATE_ENDS": {node: problem.NodeUpkeep{AuthorityEnds: inDays(3)}},
		"BACKUP_OVERDUE":   {node: problem.NodeUpkeep{Backup: &tarnv1.OverdueBackup{Since: inDays(-3)}}},
		"SCRUB_OVERDUE":    {pool: &tarnv1.PoolIntegrity{CleanScrubAt: inDays(-1)}, scrubWithin: 1},
		"POOL_ERRORS":      {pool: &tarnv1.PoolIntegrity{ChecksumErrors: true}},
	} {
		pool, cfg, got := cmp.Or(c.pool, &tarnv1.PoolIntegrity{}), s.Config, ""
		pool.Pool, cfg.Upkeep = target.GetPool(), api.Upkeep{ScrubWithin: c.scrubWithin, Others: func() []problem.NodeUpkeep { return []problem.NodeUpkeep{c.node} }}
		s.noteHost(&raftv1.HostTransition{Id: target.GetHostId(), State: tarnv1.HostState_HOST_STATE_UP, Integrity: []*tarnv1.PoolIntegrity{pool}})
		for _, p := range api.AllProblems(cfg, s.FSM.View()) {
			if kind := p.GetResource().GetKind(); kind == tarnv1.ResourceKind_RESOURCE_KIND_NODE || kind == tarnv1.ResourceKind_RESOURCE_KIND_POOL {
				got += strings.TrimPrefix(p.GetKind().String(), "PROBLEM_KIND_")
			}
		}
		if got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}

func TestMendOfACopyThatRefusesIncrements(t *testing.T) {
	t.Parallel()
	s := newServer(t)
	share, target := s.AddPromotableShare(s.Operator())
	owner, _ := s.FSM.View().Replica(s.Fencing(share).GetOwnerReplicaId())
	s.reportWithPool(owner, 50, &tarnv1.ReplicaReport{Writable: true})
	for _, needed := range []bool{false, true} {
		refusal := &tarnv1.ReplicaError{Code: tarnv1.ReplicaErrorCode_REPLICA_ERROR_CODE_STREAM_REFUSED, Retrying: true, NeedsFullStream: needed}
		s.reportWithPool(target, 50, &tarnv1.ReplicaReport{DatasetGuid: 9, Error: refusal})
		_, err := s.Operator().Replicas.MendReplica(t.Context(), &tarnv1.MendReplicaRequest{Id: target.GetId()})
		if stored, _ := s.FSM.View().Replica(target.GetId()); (stored.GetDamagedGuid() == 9) != needed {
			t.Errorf("needed %t: ordered %d, %v", needed, stored.GetDamagedGuid(), err)
		}
	}
}
