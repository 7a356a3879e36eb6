package manila_test

import (
	"fmt"
	"io"
	"net/http"
	"testing"

	"tarn/controlplane/api/apitest"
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
