package manila_test

import (
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/google/uuid"

	"tarn/controlplane/api/apitest"
	raftv1 "tarn/proto/tarn/raft/v1"
	tarnv1 "tarn/proto/tarn/v1"
)

// BenchmarkManilaReplicaList lists the five replicas of a share, over TLS and eight at a time.
func BenchmarkManilaReplicaList(b *testing.B) {
	s := newServer(b)
	op := s.Operator()
	for _, name := range []string{"one", "two", "three", "four", "five"} {
		s.AddHost(name, name)
	}
	share := s.AddShare(op, s.AddShareType(op, "readable"), "web")
	for range 4 {
		if _, err := op.Replicas.CreateReplica(b.Context(), &tarnv1.CreateReplicaRequest{ShareId: share.GetId()}); err != nil {
			b.Fatal(err)
		}
	}
	// Each client is a user, because there is a limit for one.
	tokens := make(chan string, 64)
	for i := range cap(tokens) {
		made, err := op.Operator.CreateUser(b.Context(), &tarnv1.CreateUserRequest{Name: fmt.Sprint("client", i), Role: "operator"})
		if err != nil {
			b.Fatal(err)
		}
		tokens <- made.GetToken()
	}
	web := apitest.HTTPClient(b, s.AnonymousTLS())
	b.SetParallelism(4)
	b.ResetTimer()
	b.RunParallel(func(pb *testing.PB) {
		req, err := http.NewRequestWithContext(b.Context(), http.MethodGet, "https://"+s.Addr+"/v2/share-replicas/detail?share_id="+share.GetId(), nil)
		if err != nil {
			b.Error(err)
			return
		}
		req.Header.Set("X-Auth-Token", <-tokens)
		req.Header.Set("X-OpenStack-Manila-API-Version", "2.95")
		for pb.Next() {
			res, err := web.Do(req)
			if err != nil || res.StatusCode != http.StatusOK {
				b.Error(res, err)
				return
			}
			if _, err := io.Copy(io.Discard, res.Body); err != nil {
				b.Error(err)
			}
			res.Body.Close()
		}
	})
	b.ReportMetric(float64(b.N)/b.Elapsed().Seconds(), "lists/s")
}

// BenchmarkManilaFirstPage lists ten records of each kind, among 50 shares with a snapshot each, and among 500.
func BenchmarkManilaFirstPage(b *testing.B) {
	lists := []string{"shares/detail", "snapshots/detail", "share-replicas/detail", "share_instances", "snapshot-instances/detail"}
	for _, n := range []int{50, 500} {
		s := serverWithShares(b, n)
		user, err := s.Operator().Operator.CreateUser(b.Context(), &tarnv1.CreateUserRequest{Name: "client", Role: "operator"})
		if err != nil {
			b.Fatal(err)
		}
		web := apitest.HTTPClient(b, s.AnonymousTLS())
		for _, list := range lists {
			req := httptest.NewRequest(http.MethodGet, "https://"+s.Addr+"/v2/"+list+"?limit=10", nil)
			req.RequestURI = ""
			req.Header.Set("X-Auth-Token", user.GetToken())
			req.Header.Set("X-OpenStack-Manila-API-Version", "2.95")
			b.Run(fmt.Sprint(list, "/", n), func(b *testing.B) {
				for b.Loop() {
					res, err := web.Do(req)
					if err != nil || res.StatusCode != http.StatusOK {
						b.Fatal(res, err)
					}
					_, _ = io.Copy(io.Discard, res.Body) // the next request reports a broken connection
					res.Body.Close()
				}
			})
		}
	}
}

// serverWithShares returns a server with n shares that have a snapshot each.
func serverWithShares(b *testing.B, n int) *server {
	s := newServer(b)
	op, unlimited := s.Operator(), &tarnv1.QuotaLimits{Limits: map[string]int64{}}
	for _, name := range []string{"shares", "gigabytes", "share_replicas", "replica_gigabytes", "snapshots", "snapshot_gigabytes"} {
		unlimited.Limits[name] = -1
	}
	s.MustPropose(&raftv1.Command{Verb: &raftv1.Command_PutQuota{PutQuota: &raftv1.PutQuota{Limits: unlimited}}})
	s.AddHost("one", "one")
	kind := s.AddShareType(op, "readable")
	for i := range n {
		share := s.AddShare(op, kind, fmt.Sprint("share", i))
		create := &raftv1.CreateSnapshot{
			Snapshot:    &tarnv1.Snapshot{Id: uuid.NewString(), ShareId: share.GetId()},
			InstanceIds: map[string]string{s.Fencing(share).GetOwnerReplicaId(): uuid.NewString()},
		}
		s.MustPropose(&raftv1.Command{Verb: &raftv1.Command_CreateSnapshot{CreateSnapshot: create}})
	}
	return s
}
