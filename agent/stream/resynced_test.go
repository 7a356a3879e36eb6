package stream

import (
	"maps"
	"net/http"
	"testing"
	"time"
)

func TestResyncsAreTold(t *testing.T) {
	r := newRig(t, time.Minute, nil)
	told := head("a", 1, time.Now(), 0, "peer")
	told.Resynced = map[string]uint64{"b": 3}
	r.board.Publish(told)
	a, err := r.client.poll(t.Context(), r.src, headsBody{})
	if err != nil || len(a.Heads) != 1 || !maps.Equal(a.Heads[0].Resynced, told.Resynced) {
		t.Errorf("told %+v, %v", a.Heads, err)
	}
}

// No server of this release reads these headers, so no other test would miss them.
func TestPollHasTheHeadersThatASourceOf09Reads(t *testing.T) {
	r := newRig(t, time.Minute, nil)
	var sent http.Header
	via := &http.Client{Transport: roundTripper(func(req *http.Request) (*http.Response, error) {
		sent = req.Header
		return &http.Response{StatusCode: http.StatusOK, Body: http.NoBody}, nil
	})}
	resp, err := r.client.post(t.Context(), via, r.src, pathHeads, headsBody{})
	if err != nil {
		t.Fatal(err)
	}
	drainAndClose(resp.Body)
	for _, name := range []string{"Tarn-Resync", "Tarn-Properties", "Tarn-Roll-Call", "Tarn-Stop", "Tarn-Ticket"} {
		if sent.Get(name) == "" {
			t.Errorf("a poll lacks %s", name)
		}
	}
}

type roundTripper func(*http.Request) (*http.Response, error)

func (f roundTripper) RoundTrip(req *http.Request) (*http.Response, error) { return f(req) }
