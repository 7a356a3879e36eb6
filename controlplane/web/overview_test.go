package web_test

import (
	"fmt"
	"net/http"
	"regexp"
	"slices"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"tarn/controlplane/api/apitest"
	tarnv1 "tarn/proto/tarn/v1"
)

// fleet starts a node with n shares, each with a copy, on 20 hosts. report makes all hosts report. change, if
// not nil, may alter the report on the copy of share i.
func fleet(b testing.TB, n int, change func(i int, r *tarnv1.ReplicaReport)) (s *apitest.Server, report func()) {
	s = apitest.New(b)
	op := s.Operator()
	reports := map[string]*tarnv1.ReportRequest{}
	for i := range 20 {
		id := s.AddHost(fmt.Sprint("host", i), fmt.Sprint("az", i%2))
		reports[id] = &tarnv1.ReportRequest{HostId: id, SessionId: "first", Full: true}
	}
	unlimited := map[string]int64{"shares": -1, "gigabytes": -1, "share_replicas": -1, "replica_gigabytes": -1}
	if _, err := op.Quotas.UpdateQuota(b.Context(), &tarnv1.QuotaLimits{ProjectId: "default", Limits: unlimited}); err != nil {
		b.Fatal(err)
	}
	kind := s.AddShareType(op, "gold")
	for i := range n {
		share := s.AddShare(op, kind, fmt.Sprint("share", i))
		replica, err := op.Replicas.CreateReplica(b.Context(), &tarnv1.CreateReplicaRequest{ShareId: share.GetId()})
		if err != nil {
			b.Fatal(err)
		}
		s.MakeAvailable(share.GetId())
		s.MarkInSync(replica.GetId())
		for _, r := range s.FSM.View().ReplicasOfShare(share.GetId()) {
			seen := &tarnv1.ReplicaReport{ReplicaId: r.GetId(), ShareId: share.GetId(), ObservedEpoch: 1, Ready: true, ObservedRole: tarnv1.Role_ROLE_ACTIVE, Writable: true, Mountpoint: "/tank/" + r.GetId()}
			if r.GetId() == replica.GetId() {
				seen.ObservedRole, seen.Writable, seen.Lag = tarnv1.Role_ROLE_SECONDARY, false, durationpb.New(time.Second)
				if change != nil {
					change(i, seen)
				}
			}
			reports[r.GetHostId()].Replicas = append(reports[r.GetHostId()].Replicas, seen)
		}
	}
	return s, func() {
		for _, r := range reports {
			r.Sequence++
			s.Soft.Report(r, time.Now())
		}
	}
}

var shareRow = regexp.MustCompile(`<tr id="[rs][^>]*>\s*<th scope="row"><a [^>]*>(share\d+)</a>`)

// shares returns the names in a page's table of shares or replicas.
func (a answer) shares() (names []string) {
	for _, row := range shareRow.FindAllStringSubmatch(a.text, -1) {
		names = append(names, row[1])
	}
	return names
}

func TestOverviewPagesAndSearchesWithTheWorstSharesFirst(t *testing.T) {
	s, report := fleet(t, 70, func(i int, r *tarnv1.ReplicaReport) {
		if i == 7 {
			r.Error = &tarnv1.ReplicaError{Message: "broken"}
		}
		if i >= 58 {
			r.Transfer = &tarnv1.TransferProgress{ExpectedBytes: int64(i) << 20}
		}
	})
	report()
	op := s.Operator()
	operator, member := loggedIn(s, token(s, op, "olga", "operator", "")), loggedIn(s, token(s, op, "max", "member", "default"))
	var all []string
	for page, rows := range []string{"1–30 of 70", "31–60 of 70", "61–70 of 70"} {
		report()
		all = append(all, operator.get(fmt.Sprint("/ui/?page=", page+1)).expect(t, http.StatusOK, rows, "69.0 MiB", "!59.0 MiB", "and 2 smaller ones").shares()...)
	}
	if len(slices.Compact(slices.Sorted(slices.Values(all)))) != 70 || all[0] != "share7" {
		t.Errorf("the pages have %v", all)
	}
	for query, want := range map[string]int{"page=99": 10, "page=-1": 30, "q=SHARE6": 11, "q=share6&page=3": 11, "q=Az1&page=2": 30, "q=%ff%00": 0} {
		if got := operator.get("/ui/?"+query).expect(t, http.StatusOK).shares(); len(got) != want {
			t.Errorf("%s finds %v, want %d", query, got, want)
		}
	}
	onHost := operator.get("/ui/hosts/host13").expect(t, http.StatusOK).shares()
	if found := operator.get("/ui/?q=host13").shares(); len(found) == 0 || !slices.Equal(found, onHost) {
		t.Errorf("the search finds %v, and the host has %v", found, onHost)
	}
	member.get("/ui/?q=host13").expect(t, http.StatusOK, "No share matches")
}

func TestListsByIDStayInTheCallersProject(t *testing.T) {
	s := apitest.New(t)
	share, _ := s.AddPromotableShare(s.Operator())
	ids := []string{share.GetId(), "unknown", share.GetId()}
	for project, want := range map[string]int32{"default": 1, "blue": 0} {
		shares, err := s.Member(project).Shares.ListShares(t.Context(), &tarnv1.ListSharesRequest{Ids: ids, WithPublic: true})
		if err != nil || shares.GetTotal() != want {
			t.Errorf("shares of %s: %v, %v", project, shares, err)
		}
		replicas, err := s.Member(project).Replicas.ListReplicas(t.Context(), &tarnv1.ListReplicasRequest{ShareIds: ids})
		if err != nil || replicas.GetTotal() != 2*want {
			t.Errorf("replicas of %s: %v, %v", project, replicas, err)
		}
	}
}
