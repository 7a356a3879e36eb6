package e2e

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"net/http"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/google/uuid"

	"tarn/cmd/tarn/dev"
	"tarn/controlplane/identity"
	tarnv1 "tarn/proto/tarn/v1"
)

// TestManilaSpeed measures Manila's API on the leader and on a follower, with as many clients as
// -clients says. It prints requests per second and how long they took.
func TestManilaSpeed(t *testing.T) {
	if suite.clients == 0 {
		t.Skip("a measurement, not a check: -clients 8 takes it")
	}
	c := start(t, dev.Options{Servers: 3, Agents: 5, Zones: 5})
	c.shareType("gold", "60s")
	c.raiseQuota(1 << 20)
	web, err := c.api.Shares.CreateShare(t.Context(), &tarnv1.CreateShareRequest{Name: "web", SizeGib: 1, ShareType: "gold"})
	if err != nil {
		t.Fatal(err)
	}
	c.eventually(time.Minute, "the share is available", func(ctx context.Context) error { return c.allWell(ctx, 1) })
	for range 4 {
		if _, err := c.api.Replicas.CreateReplica(t.Context(), &tarnv1.CreateReplicaRequest{ShareId: web.GetId()}); err != nil {
			t.Fatal(err)
		}
	}
	c.eventually(time.Minute, "its replicas are in sync", func(ctx context.Context) error { return c.allWell(ctx, 5) })
	all, err := c.replicas(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	clients := c.manilaClients(suite.clients)
	leader, err := c.leader(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	var creations []func() // after all reads, since they keep the hosts busy
	for _, name := range []string{leader, c.followerOf(leader)} {
		node, err := c.Node(name)
		if err != nil {
			t.Fatal(err)
		}
		where := "leader"
		if name != leader {
			where = "follower"
		}
		at := "https://" + node.Address() + "/v2/default/"
		clients.measure(t, "replica list, "+where, http.MethodGet, at+"share-replicas/detail?share_id="+web.GetId(), nil)
		clients.measure(t, "replica show, "+where, http.MethodGet, at+"share-replicas/"+all[0].GetId(), nil)
		creations = append(creations, func() {
			clients.measure(t, "share create, "+where, http.MethodPost, at+"shares", func() string {
				return fmt.Sprintf(`{"share": {"name": %q, "size": 1, "share_proto": "NFS", "share_type": "gold"}}`, uuid.NewString())
			})
		})
	}
	for _, create := range creations {
		c.available(len(c.everyShare()))
		create()
	}
}

// manilaClient is a program with a user and a connection of its own.
type manilaClient struct {
	web   *http.Client
	token string
}

type manilaClients []manilaClient

func (c *cluster) manilaClients(n int) (all manilaClients) {
	c.t.Helper()
	for i := range n {
		made, err := c.api.Operator.CreateUser(c.t.Context(), &tarnv1.CreateUserRequest{Name: fmt.Sprint("client", i), Role: "operator"})
		if err != nil {
			c.t.Fatal(err)
		}
		token, err := identity.ParseUserToken(made.GetToken())
		if err != nil {
			c.t.Fatal(err)
		}
		web := &http.Client{Transport: &http.Transport{TLSClientConfig: token.ClientConfig()}}
		c.t.Cleanup(web.CloseIdleConnections)
		all = append(all, manilaClient{web, made.GetToken()})
	}
	return all
}

func (m *manilaClient) ask(ctx context.Context, method, url, body string) error {
	req, err := http.NewRequestWithContext(ctx, method, url, bytes.NewReader([]byte(body)))
	if err != nil {
		return err
	}
	req.Header.Set("X-Auth-Token", m.token)
	req.Header.Set("X-OpenStack-Manila-API-Version", "2.95")
	req.Header.Set("Content-Type", "application/json")
	res, err := m.web.Do(req)
	if err != nil {
		return err
	}
	defer res.Body.Close()
	text, err := io.ReadAll(res.Body)
	if err == nil && res.StatusCode != http.StatusOK {
		err = fmt.Errorf("%s: %s", res.Status, text)
	}
	return err
}

// measure has every client ask for five seconds.
func (all manilaClients) measure(t *testing.T, what, method, url string, body func() string) {
	t.Helper()
	if body == nil {
		body = func() string { return "" }
	}
	var group sync.WaitGroup
	var failed atomic.Value
	times := make([][]time.Duration, len(all))
	begun := time.Now()
	for i := range all {
		group.Go(func() {
			for time.Since(begun) < 5*time.Second {
				asked := time.Now()
				if err := all[i].ask(t.Context(), method, url, body()); err != nil {
					failed.Store(err)
					return
				}
				times[i] = append(times[i], time.Since(asked))
			}
		})
	}
	group.Wait()
	took := time.Since(begun)
	if err := failed.Load(); err != nil {
		t.Fatalf("%s: %v", what, err)
	}
	each := slices.Sorted(slices.Values(slices.Concat(times...)))
	t.Logf("FIGURE %s, %d clients: %.0f per second, median %s, 99 %% within %s", what, len(all),
		float64(len(each))/took.Seconds(), each[len(each)/2].Round(10*time.Microsecond), each[len(each)*99/100].Round(10*time.Microsecond))
}
