package controlplane_test

import (
	"encoding/json"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"connectrpc.com/connect"
	"google.golang.org/protobuf/types/known/timestamppb"

	"tarn/controlplane"
	raftv1 "tarn/proto/tarn/raft/v1"
	tarnv1 "tarn/proto/tarn/v1"
)

// webhook is a receiver that records every attempt.
type webhook struct {
	url    string
	broken atomic.Bool
	mu     sync.Mutex
	posts  []webhookPost
}

type webhookPost struct {
	Text     string
	Data     struct{ ID, Node string }
	accepted bool
}

func newWebhook(t *testing.T) *webhook {
	hook := &webhook{}
	s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		p := webhookPost{accepted: !hook.broken.Load()}
		if json.NewDecoder(r.Body).Decode(&p) != nil || !p.accepted {
			http.Error(w, r.RequestURI, http.StatusInternalServerError)
		}
		hook.mu.Lock()
		defer hook.mu.Unlock()
		hook.posts = append(hook.posts, p)
	}))
	t.Cleanup(s.Close)
	hook.url = s.URL + "/canary-path?canary-query"
	return hook
}

func (hook *webhook) await(h *harness, what string, matches func(webhookPost) bool) (found webhookPost) {
	h.t.Helper()
	h.await(what, func() bool {
		hook.mu.Lock()
		defer hook.mu.Unlock()
		i := slices.IndexFunc(hook.posts, matches)
		if i >= 0 {
			found = hook.posts[i]
		}
		return i >= 0
	})
	return found
}

// notifying starts a cluster of voters with a webhook that every node knows.
func notifying(t *testing.T, size int, hook *webhook) *harness {
	count := 0
	h := newHarness(t, size, func(cfg *controlplane.Config) {
		count++
		cfg.Name, cfg.NotifyAfter = fmt.Sprint("s", count), 300*time.Millisecond
	})
	h.raised()
	if _, err := h.operator().Notify.AddReceiver(t.Context(), &tarnv1.AddReceiverRequest{Url: hook.url}); err != nil {
		t.Fatal(err)
	}
	for _, n := range h.nodes {
		h.await("the receiver on each node", func() bool {
			_, err := os.Stat(filepath.Join(n.cfg.DataDir, "notifications"))
			return err == nil && n.Consensus().Stats().Voters == size
		})
	}
	return h
}

func TestSurvivorOfTwoAnnouncesTheOthersDeath(t *testing.T) {
	hook := newWebhook(t)
	h := notifying(t, 2, hook)
	h.await("the other's name", func() bool { return h.nodes[0].OtherName() == "s2" })
	h.nodes[1].stop(t)
	hook.await(h, "the takeover", func(p webhookPost) bool {
		return p.Data.Node == "s1" && strings.Contains(p.Text, "tarn takeover --s2-is-off")
	})
}

func TestMessageSurvivesItsLeaderAndLostQuorumIsAnnounced(t *testing.T) {
	hook := newWebhook(t)
	hook.broken.Store(true)
	h := notifying(t, 3, hook)
	// A receiver that is recorded as failing is a problem that needs no host.
	h.await("a problem", func() bool {
		leader := h.leader()
		v := leader.View()
		return len(v.Receivers()) == 1 && leader.PutOutbox(t.Context(), &raftv1.Outbox{
			Revision:   v.Outbox().GetRevision(),
			Deliveries: []*raftv1.Delivery{{ReceiverId: v.Receivers()[0].GetReceiver().GetId(), FailingSince: timestamppb.Now(), Error: "it answers HTTP 500"}},
		}) == nil
	})
	first := hook.await(h, "an attempt", func(p webhookPost) bool { return strings.Contains(p.Text, "next: tarn notify test webhook") })
	old := h.leader()
	old.stop(t)
	hook.broken.Store(false)
	hook.await(h, "the same message from the next leader", func(p webhookPost) bool { return p.accepted && p.Data == first.Data })
	hook.await(h, "the end of the problem", func(p webhookPost) bool { return strings.Contains(p.Text, "resolved: receiver failing (webhook)") })

	rest := slices.DeleteFunc(slices.Clone(h.nodes), func(n *runningNode) bool { return n == old })
	rest[0].stop(t)
	hook.await(h, "the lost quorum", func(p webhookPost) bool {
		return p.Data.Node == rest[1].cfg.Name && strings.Contains(p.Text, "critical: no ") && strings.Contains(p.Text, "tarn runbook lost quorum")
	})
}

func TestSecretsOfReceiversStayInside(t *testing.T) {
	log, hook := &lockedBuffer{}, newWebhook(t)
	hook.broken.Store(true)
	h := newHarness(t, 1, func(cfg *controlplane.Config) {
		cfg.Logger = slog.New(slog.NewTextHandler(log, &slog.HandlerOptions{Level: slog.LevelDebug}))
	})
	h.raised()
	op, ctx := h.operator(), t.Context()
	request := &tarnv1.AddReceiverRequest{Name: "chat", Url: strings.Replace(hook.url, "://", "://me:canary-password@", 1)}
	added, err := op.Notify.AddReceiver(ctx, request)
	if err != nil || !strings.HasPrefix(added.GetSigningSecret(), "whsec_") {
		t.Fatal(added, err)
	}
	_, failed := op.Notify.TestReceiver(ctx, &tarnv1.ReceiverRequest{Name: "chat"})
	_, taken := op.Notify.AddReceiver(ctx, request)
	_, malformed := op.Notify.AddReceiver(ctx, &tarnv1.AddReceiverRequest{Url: "smtp://me:canary/x@localhost"})
	var full error
	for i := 0; i < 20 && full == nil; i++ {
		_, full = op.Notify.AddReceiver(ctx, &tarnv1.AddReceiverRequest{Url: hook.url})
	}
	for code, err := range map[connect.Code]error{
		connect.CodeFailedPrecondition: failed, connect.CodeAlreadyExists: taken, connect.CodeInvalidArgument: malformed, connect.CodeResourceExhausted: full,
	} {
		if connect.CodeOf(err) != code {
			t.Errorf("%v, want %s", err, code)
		}
	}
	list, err := op.Notify.ListReceivers(ctx, &tarnv1.ListReceiversRequest{})
	if err != nil || len(list.GetReceivers()) != 16 {
		t.Fatal(list, err)
	}
	records := fmt.Sprint(slices.Collect(h.nodes[0].View().AuditRecords(0)))
	seen := fmt.Sprint(added.GetReceiver(), failed, taken, malformed, full, list, records, log.String())
	if !strings.Contains(records, "add_receiver") || strings.Contains(seen, "canary") || strings.Contains(seen, added.GetSigningSecret()[6:]) {
		t.Errorf("a secret is shown, or the audit record is missing: %s", seen)
	}
}
