package api_test

import (
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"connectrpc.com/connect"
	"github.com/google/uuid"
	"google.golang.org/protobuf/types/known/durationpb"

	"tarn/controlplane/api/apitest"
	"tarn/controlplane/client"
	"tarn/internal/cause"
	tarnv1 "tarn/proto/tarn/v1"
)

func TestRefusalsHaveReasons(t *testing.T) {
	s, ctx := apitest.New(t), t.Context()
	op := s.Operator()
	want := func(reason tarnv1.RefusalReason, waiting bool) func(any, error) {
		return func(_ any, err error) {
			t.Helper()
			if got, _ := client.Detail[*tarnv1.Refusal](err); got.GetReason() != reason || got.GetWaitingHelps() != waiting || reason == 0 && err != nil {
				t.Errorf("%v has the detail %v, want %s", err, got, reason)
			}
		}
	}
	replicated, _ := s.AddPromotableShare(op)
	id := uuid.NewString()
	want(0, false)(op.Shares.CreateShare(ctx, &tarnv1.CreateShareRequest{Id: id, SizeGib: 1, ShareType: "gold"}))
	want(cause.Busy, true)(op.Shares.DeleteShare(ctx, &tarnv1.DeleteShareRequest{Id: id}))
	s.MakeAvailable(id)
	want(0, false)(op.Snapshots.CreateSnapshot(ctx, &tarnv1.CreateSnapshotRequest{ShareId: id}))
	want(cause.HasSnapshots, false)(op.Shares.DeleteShare(ctx, &tarnv1.DeleteShareRequest{Id: id}))
	want(cause.HasReplicas, false)(op.Shares.DeleteShare(ctx, &tarnv1.DeleteShareRequest{Id: replicated.GetId()}))
	want(cause.NotFound, false)(op.Shares.GetShare(ctx, &tarnv1.GetRequest{Id: uuid.NewString()}))
	want(cause.Invalid, false)(op.Hosts.ListHosts(ctx, &tarnv1.ListHostsRequest{Limit: -1}))
	want(cause.Forbidden, false)(s.Member("blue").Hosts.ListHosts(ctx, &tarnv1.ListHostsRequest{}))
	want(cause.Unauthenticated, false)(s.Client(s.AnonymousTLS()).Hosts.ListHosts(ctx, &tarnv1.ListHostsRequest{}))
}

func TestPagesOfHostsPoolsAndUsers(t *testing.T) {
	s, ctx := apitest.New(t), t.Context()
	op := s.Operator()
	for _, name := range []string{"c", "a", "b"} {
		s.AddHost(name, "az1")
		if _, err := op.Operator.CreateUser(ctx, &tarnv1.CreateUserRequest{Name: name, Role: "operator"}); err != nil {
			t.Fatal(err)
		}
	}
	for limit, want := range map[int32]string{0: "[3]", 2: "[2 1]", 3: "[3]"} {
		var hosts, pools, users []int
		for page := range client.Pages(ctx, op.Hosts.ListHosts, &tarnv1.ListHostsRequest{Limit: limit}) {
			hosts = append(hosts, len(page.GetHosts()))
		}
		for page := range client.Pages(ctx, op.Hosts.ListPools, &tarnv1.ListPoolsRequest{Limit: limit}) {
			pools = append(pools, len(page.GetPools()))
		}
		for page := range client.Pages(ctx, op.Operator.ListUsers, &tarnv1.ListUsersRequest{Limit: limit}) {
			users = append(users, len(page.GetUsers()))
		}
		if fmt.Sprint(hosts) != want || fmt.Sprint(pools) != want || fmt.Sprint(users) != want {
			t.Errorf("pages of %d: %v, %v, %v; want %s", limit, hosts, pools, users, want)
		}
	}
}

func TestTokensOverlap(t *testing.T) {
	s, ctx := apitest.New(t), t.Context()
	op := s.Operator().Operator
	var tokens []string
	after := func(valid ...bool) func(*tarnv1.CreateUserResponse, error) {
		return func(made *tarnv1.CreateUserResponse, err error) {
			t.Helper()
			if tokens = append(tokens, made.GetToken()); err != nil {
				t.Fatal(err)
			}
			for i, token := range tokens {
				c, _ := client.New(client.Config{Addresses: []string{s.Addr}, TLS: s.AnonymousTLS(), Token: token + "\r\n"})
				_, err := c.Operator.GetCurrentUser(ctx, &tarnv1.GetCurrentUserRequest{})
				if c.Close(); valid[i] && err != nil || !valid[i] && connect.CodeOf(err) != connect.CodeUnauthenticated {
					t.Errorf("token %d: %v", i, err)
				}
			}
		}
	}
	after(true)(op.CreateUser(ctx, &tarnv1.CreateUserRequest{Name: "csi", Role: "operator"}))
	after(true, true)(op.RenewUser(ctx, &tarnv1.RenewUserRequest{User: "csi", Overlap: durationpb.New(time.Hour)}))
	after(false, false, true)(op.RenewUser(ctx, &tarnv1.RenewUserRequest{User: "csi"}))
	after(false, false, false, true)(op.RenewUser(ctx, &tarnv1.RenewUserRequest{User: "csi", Overlap: durationpb.New(1)}))
}

func TestUnknownFieldsAreNamed(t *testing.T) {
	s := apitest.New(t)
	res, err := apitest.HTTPClient(t, s.TLS(apitest.OperatorSubject())).Post("https://"+s.Addr+"/tarn.v1.OperatorService/CreateUser", "application/json",
		strings.NewReader(`{"name": "a", "role": "member", "project_id": "blue", "tll": "60s", "x\ny": 1}`))
	if err != nil {
		t.Fatal(err)
	}
	defer res.Body.Close()
	if got := res.Header.Get(client.UnknownFieldsHeader); res.StatusCode != http.StatusOK || got != `"tll, x\ny"` {
		t.Errorf("%s, with the header %s", res.Status, got)
	}
}
