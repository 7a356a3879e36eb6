package api_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"tarn/controlplane/client"
	raftv1 "tarn/proto/tarn/raft/v1"
	tarnv1 "tarn/proto/tarn/v1"
)

// told is an answer in few words: the types of records, in their order, with a star for what
// was deleted.
func told(t *testing.T, c *client.Client, req *tarnv1.ListEventsRequest) (string, *tarnv1.ListEventsResponse) {
	t.Helper()
	answer, err := c.Messages.ListEvents(t.Context(), req)
	if err != nil {
		t.Fatal(err)
	}
	var words []string
	for _, e := range answer.GetEvents() {
		word := e.GetType()
		if e.GetRecord() == nil {
			word += "*"
		}
		words = append(words, word)
	}
	return strings.Join(words, " "), answer
}

func TestEventsTellWhatCallersMaySee(t *testing.T) {
	t.Parallel()
	s := newServer(t)
	op, blue, green := s.Operator(), s.Member("blue"), s.Member("green")
	s.storage("one", "az1")
	kind := s.AddShareType(op, "gold")
	share := s.AddShare(blue, kind, "web")
	of := share.GetId()
	for _, c := range []struct {
		name string
		who  *client.Client
		req  *tarnv1.ListEventsRequest
		want string
	}{
		{"owner", blue, &tarnv1.ListEventsRequest{}, "replica share"},
		{"another project", green, &tarnv1.ListEventsRequest{}, ""},
		{"another project, by id", green, &tarnv1.ListEventsRequest{ShareId: of}, ""},
		{"operator", op, &tarnv1.ListEventsRequest{}, "host"},
		{"operator, all", op, &tarnv1.ListEventsRequest{AllProjects: true}, "host replica share"},
		{"operator, one share", op, &tarnv1.ListEventsRequest{ShareId: of}, "replica share"},
	} {
		if got, _ := told(t, c.who, c.req); got != c.want {
			t.Errorf("%s: %q, want %q", c.name, got, c.want)
		}
	}
	_, answer := told(t, blue, &tarnv1.ListEventsRequest{})
	for _, e := range answer.GetEvents() {
		if text := e.String(); strings.Contains(text, "one@") || strings.Contains(text, "tank") {
			t.Errorf("a member hears of a host: %s", text)
		}
	}
	if _, err := green.Messages.ListEvents(t.Context(), &tarnv1.ListEventsRequest{AllProjects: true}); err == nil {
		t.Error("a member hears of all projects")
	}
	s.SetPolicy(`"share_replica:show": "role:operator"`)
	if got, _ := told(t, blue, &tarnv1.ListEventsRequest{}); got != "share" {
		t.Errorf("a member who may not look at replicas: %q", got)
	}
}

// TestEventsOfOneID: callers choose ids, and each kind of record has its own.
func TestEventsOfOneID(t *testing.T) {
	t.Parallel()
	s := newServer(t)
	blue := s.Member("blue")
	s.storage("one", "az1")
	share := s.AddShare(blue, s.AddShareType(s.Operator(), "gold"), "web")
	if _, err := blue.Snapshots.CreateSnapshot(t.Context(), &tarnv1.CreateSnapshotRequest{Id: share.GetId(), ShareId: share.GetId()}); err != nil {
		t.Fatal(err)
	}
	if got, _ := told(t, blue, &tarnv1.ListEventsRequest{}); got != "replica share snapshot" {
		t.Errorf("%q", got)
	}
}

// TestEventsGoOn: a caller that asks with the index of the last answer hears of each change,
// however many there are, and waits for the next one.
func TestEventsGoOn(t *testing.T) {
	t.Parallel()
	s := newServer(t)
	op := s.Operator()
	s.storage("one", "az1")
	kind := s.AddShareType(op, "gold")
	if _, err := op.Quotas.UpdateQuota(t.Context(), &tarnv1.QuotaLimits{ProjectId: "default", Limits: map[string]int64{
		"shares": -1, "gigabytes": -1, "share_replicas": -1, "replica_gigabytes": -1,
	}}); err != nil {
		t.Fatal(err)
	}
	_, start := told(t, op, &tarnv1.ListEventsRequest{})
	const shares = 600 // more events than one answer has
	want := map[string]bool{}
	for i := range shares {
		want[s.AddShare(op, kind, fmt.Sprint("s", i)).GetId()] = true
	}
	req := &tarnv1.ListEventsRequest{AfterIndex: start.GetIndex()}
	for answers := 0; len(want) > 0; answers++ {
		text, answer := told(t, op, req)
		if text == "" || answer.GetMissed() {
			t.Fatalf("%d shares are missing after %d answers: %v", len(want), answers, answer.GetMissed())
		}
		for _, e := range answer.GetEvents() {
			delete(want, e.GetId())
		}
		req.AfterIndex = answer.GetIndex()
	}
	for text := "."; text != ""; { // replicas of the last ones
		var answer *tarnv1.ListEventsResponse
		text, answer = told(t, op, req)
		req.AfterIndex = answer.GetIndex()
	}
	heard := make(chan string, 1)
	go func() {
		req.MaxWait = durationpb.New(30 * time.Second)
		answer, err := op.Messages.ListEvents(t.Context(), req)
		heard <- fmt.Sprint(answer.GetEvents(), err)
	}()
	last := s.AddShare(op, kind, "last")
	if text := <-heard; !strings.Contains(text, last.GetId()) {
		t.Errorf("waited, and heard %s", text)
	}
}

// TestEventsThatAreForgotten: who asks for more than a node remembers is told so.
func TestEventsThatAreForgotten(t *testing.T) {
	t.Parallel()
	s := newServer(t)
	op := s.Operator()
	s.storage("one", "az1")
	share := s.AddShare(op, s.AddShareType(op, "gold"), "web")
	_, first := told(t, op, &tarnv1.ListEventsRequest{})
	for i := range 9000 {
		name := fmt.Sprint("n", i)
		if _, err := s.Log.Propose(t.Context(), &raftv1.Command{Verb: &raftv1.Command_UpdateShare{
			UpdateShare: &raftv1.UpdateShare{Id: share.GetId(), Name: &name},
		}}); err != nil {
			t.Fatal(err)
		}
	}
	if _, answer := told(t, op, &tarnv1.ListEventsRequest{AfterIndex: first.GetIndex()}); !answer.GetMissed() {
		t.Error("nothing is missing")
	}
	text, answer := told(t, op, &tarnv1.ListEventsRequest{})
	if answer.GetMissed() || !slices.Contains(strings.Fields(text), "share") {
		t.Errorf("all that is remembered: %q, missed %v", text, answer.GetMissed())
	}
}
