package api_test

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/uuid"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"tarn/cmd/tarn/cli"
	"tarn/controlplane/problem"
	raftv1 "tarn/proto/tarn/raft/v1"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/raftfsm"
	"tarn/test/advice"
)

// tarn runs the command line as an operator.
func (s *server) tarn(args ...string) (code int, output string) {
	var out strings.Builder
	code = cli.Program{}.Run(s.T.Context(), args, []string{"TARN_CONFIG=" + s.OperatorConfig()}, strings.NewReader(""), &out, &out)
	return code, out.String()
}

func (s *server) mustRun(line string) {
	s.T.Helper()
	if code, output := s.tarn(strings.Fields(line)...); code != 0 {
		s.T.Fatalf("tarn %s ends with %d: %s", line, code, output)
	}
}

// damageCopy makes a share whose copy is damaged, and has a pool with so many GiB free. The share has 20 GiB.
func (s *server) damageCopy(free float64) {
	share, target := s.AddPromotableShare(s.Operator())
	owner, _ := s.FSM.View().Replica(s.Fencing(share).GetOwnerReplicaId())
	s.reportWithPool(owner, 50, &tarnv1.ReplicaReport{Writable: true, UsedBytes: 20 << 30})
	s.reportWithPool(target, free, &tarnv1.ReplicaReport{DatasetGuid: 9, Damaged: true, Error: &tarnv1.ReplicaError{
		Code: tarnv1.ReplicaErrorCode_REPLICA_ERROR_CODE_DATA_DAMAGED, Message: "it has permanent errors",
	}})
}

// loseZone makes a share whose active replica is in a zone of two dead hosts. It returns the copy.
func (s *server) loseZone() *tarnv1.Replica {
	_, owner, target := s.loseOwner(s.Operator())
	s.MarkInSync(target.GetId())
	s.markDown(s.AddHost("three", owner.GetAvailabilityZone()))
	s.markDown(owner.GetHostId())
	s.report(target, -aLongTest)
	return target
}

// addSingleShare makes a replicated share without a copy on the first of some hosts. It returns its replica.
func (s *server) addSingleShare(hosts ...string) *tarnv1.Replica {
	s.AddHost(hosts[0], "az1")
	share := s.AddShare(s.Operator(), s.AddShareType(s.Operator(), "gold"), "docs")
	for _, name := range hosts[1:] {
		s.AddHost(name, "az2")
	}
	return s.FSM.View().ReplicasOfShare(share.GetId())[0]
}

// addOldUser makes a user whose token of a year ends in an hour. Later command versions count its life from today.
func (s *server) addOldUser() {
	*s = *newServerAt(s.T.(*testing.T), raftfsm.Version11)
	ann := &tarnv1.User{Id: uuid.NewString(), Name: "ann", Role: "operator", Ttl: durationpb.New(8760 * time.Hour), ExpiresAt: timestamppb.New(time.Now().Add(time.Hour))}
	s.MustPropose(&raftv1.Command{Verb: &raftv1.Command_PutUser{PutUser: &raftv1.PutUser{User: ann, TokenHash: "hash"}}})
	current := &raftv1.SetCommandVersion{Version: raftfsm.CommandVersion}
	s.MustPropose(&raftv1.Command{Verb: &raftv1.Command_SetCommandVersion{SetCommandVersion: current}})
}

// situations are those that the simulation does not make. Each has a problem of a kind that says something.
var situations = map[string]struct {
	kind, says string
	make       func(*server)
}{
	"a lost zone": {"ZONE_DOWN", "tarn zone failover", func(s *server) { s.loseZone() }},
	"a lost zone whose copy is lost too": {"ZONE_DOWN", "Nothing can take over", func(s *server) {
		target := s.loseZone()
		s.report(target, time.Hour)
		s.markDown(target.GetHostId())
	}},
	"a lost host without a copy": {"SHARE_NOT_SERVED", "Nothing can take over", func(s *server) {
		owner, hour := s.addSingleShare("one", "two"), time.Now().Add(-time.Hour)
		s.Soft.Lead(hour)
		s.Leases.Lead(hour)
		s.report(owner, time.Minute)
		s.markDown(owner.GetHostId())
	}},
	"no copy":          {"NO_COPY", "tarn replica create docs", func(s *server) { s.addSingleShare("one", "two") }},
	"no copy, no host": {"NO_COPY", "would be refused", func(s *server) { s.addSingleShare("one") }},
	"no copy, no quota": {"NO_COPY", "would be refused", func(s *server) {
		s.addSingleShare("one", "two")
		s.mustRun("quota set default --share-replicas 1")
	}},
	"a damaged copy":              {"DATA_DAMAGED", "tarn replica mend docs/", func(s *server) { s.damageCopy(50) }},
	"a damaged copy without room": {"DATA_DAMAGED", "cannot be sent anew", func(s *server) { s.damageCopy(15) }},
	"an unencrypted copy": {"COPY_UNENCRYPTED", "tarn ", func(s *server) {
		share, target := s.AddPromotableShare(s.Operator())
		owner, _ := s.FSM.View().Replica(s.Fencing(share).GetOwnerReplicaId())
		s.reportWithPool(owner, 50, &tarnv1.ReplicaReport{Encryption: tarnv1.ReplicaEncryption_REPLICA_ENCRYPTION_INHERITED})
		s.reportWithPool(target, 50, &tarnv1.ReplicaReport{Encryption: tarnv1.ReplicaEncryption_REPLICA_ENCRYPTION_OFF})
	}},
	"errors of a pool": {"POOL_ERRORS", "zpool", func(s *server) {
		owner := s.addSingleShare("one")
		pools := []*tarnv1.PoolIntegrity{{Pool: owner.GetPool(), ChecksumErrors: true}}
		s.noteHost(&raftv1.HostTransition{Id: owner.GetHostId(), State: tarnv1.HostState_HOST_STATE_UP, Integrity: pools})
	}},
	"a status that was set by hand": {"STATUS_RESET", "tarn replica reset-state docs/", func(s *server) {
		share, target := s.AddPromotableShare(s.Operator())
		owner, _ := s.FSM.View().Replica(s.Fencing(share).GetOwnerReplicaId())
		s.reportWithPool(owner, 50, &tarnv1.ReplicaReport{Writable: true})
		s.reportWithPool(target, 50, &tarnv1.ReplicaReport{})
		s.mustRun("replica reset-state " + target.GetId() + " creating")
	}},
	"a token that ends": {"TOKEN_ENDS", "tarn user renew ann", (*server).addOldUser},
}

// A command without a dry run is carried out, since the servers are only records here.
func TestAdviceIsAccepted(t *testing.T) {
	t.Parallel()
	for name, situation := range situations {
		t.Run(name, func(t *testing.T) {
			s := newServer(t)
			situation.make(s)
			all := s.problems()
			if !slices.ContainsFunc(all, func(p *tarnv1.Problem) bool {
				return p.GetKind().String() == "PROBLEM_KIND_"+situation.kind && strings.Contains(p.GetText(), situation.says)
			}) {
				t.Errorf("no %s with %q among %v", situation.kind, situation.says, all)
			}
			for _, p := range all {
				s.tryAdvice(p)
			}
		})
	}
}

func (s *server) tryAdvice(p *tarnv1.Problem) {
	commands, err := advice.Of(p)
	if jargon := advice.Jargon(p.GetText()); err != nil || len(jargon) > 0 {
		s.T.Errorf("%s: %v, with the words %q", p.GetText(), err, jargon)
	}
	for _, c := range slices.DeleteFunc(commands, func(c advice.Command) bool { return c.Effect == advice.IsLocal }) {
		if code, output := s.tarn(c.Args...); code != 0 {
			s.T.Errorf("%s\n`%s` ends with %d: %s", p.GetText(), c, code, output)
		}
	}
}

func TestEveryKindOfProblemHasItsRunbook(t *testing.T) {
	t.Parallel()
	s := newServer(t)
	for _, k := range problem.Kinds() {
		s.mustRun("runbook " + k.Name())
	}
}
