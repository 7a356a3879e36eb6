package web

import (
	"context"
	"encoding/json"
	"net/http"
	"slices"
	"time"

	"tarn/internal/display"
	tarnv1 "tarn/proto/tarn/v1"
)

const (
	// maxStates is the number of states that the history lists. The timeline shows all.
	maxStates = 6
	// timelineSlots is the number of positions on the timeline. States that share one are drawn once.
	timelineSlots = 200
)

// history is the part of a share's page that only its hosts know. The browser loads it separately and
// less often, so that a silent host delays nothing else.
type history struct {
	ShareID, Error string
	// Command lists all states.
	Command string
	Reverts bool
	Lanes   []lane
	// Newest has the newest first, and More counts the older ones.
	Newest    []*tarnv1.HistoryState
	More      int
	From, End time.Time
}

// lane is the timeline of one replica.
type lane struct {
	*tarnv1.HistorySource
	States int
	Ticks  []tick
}

// tick is a state on a timeline, at X percent of its width.
type tick struct {
	*tarnv1.HistoryState
	X float64
}

func (s *site) serveHistory(v *visit) {
	h := history{ShareID: v.r.PathValue("id"), Command: v.Named("tarn history " + v.r.PathValue("id"))}
	ctx, cancel := context.WithTimeout(v.ctx, nodePatience) // a host learns of the question with its next report
	defer cancel()
	share, err := ask(ctx, v.api.Shares.GetShare, v.byID())
	var found *tarnv1.ShareHistory
	if err == nil {
		found, err = ask(ctx, v.api.Shares.GetShareHistory, &tarnv1.GetShareHistoryRequest{Id: h.ShareID})
	}
	if err != nil {
		h.Error = errorText(err)
	}
	h.End = time.Now()
	if states := found.GetStates(); len(states) > 0 {
		h.From, h.Reverts = states[0].GetTakenAt().AsTime(), v.May(actRevert) && share.GetRevertToSnapshotSupport() && share.GetMirror() == nil
		newest := slices.Clone(states)
		slices.Reverse(newest)
		h.Newest, h.More = first(newest, maxStates)
	}
	for _, r := range found.GetReplicas() {
		h.Lanes = append(h.Lanes, h.lane(r, found.GetStates()))
	}
	s.views.write(v.w, http.StatusOK, "share", "history", h)
}

func (h *history) lane(r *tarnv1.HistorySource, states []*tarnv1.HistoryState) lane {
	out, span := lane{HistorySource: r}, max(h.End.Sub(h.From), time.Second)
	for _, s := range states {
		if !slices.Contains(s.GetReplicaIds(), r.GetReplicaId()) {
			continue
		}
		out.States++
		slot := min(int(timelineSlots*s.GetTakenAt().AsTime().Sub(h.From).Seconds()/span.Seconds()), timelineSlots)
		t := tick{s, float64(slot) * 100 / timelineSlots}
		switch last := len(out.Ticks) - 1; {
		case last < 0 || out.Ticks[last].X != t.X:
			out.Ticks = append(out.Ticks, t)
		case out.Ticks[last].GetSnapshotId() == "": // a user's snapshot stays visible
			out.Ticks[last] = t
		}
	}
	return out
}

// plot is the lag of a share's copies in the form that static/pages.js draws. Times and lags are in
// seconds, and an unknown lag is null.
type plot struct {
	Error  string   `json:"error,omitempty"`
	RPO    float64  `json:"rpo"`
	Times  []int64  `json:"times"`
	Series []series `json:"series"`
}

type series struct {
	Label string     `json:"label"`
	Lags  []*float64 `json:"lags"`
}

func (s *site) serveLag(v *visit) {
	h, err := ask(v.ctx, v.api.Monitoring.GetLagHistory, &tarnv1.GetLagHistoryRequest{ShareId: v.r.PathValue("id")})
	out := plot{RPO: h.GetRpo().AsDuration().Seconds()}
	if err != nil {
		out.Error = errorText(err)
	}
	for _, r := range h.GetReplicas() {
		line := series{Label: display.Printable(r.GetAvailabilityZone()), Lags: make([]*float64, len(r.GetPoints()))}
		for i, p := range r.GetPoints() {
			if p.GetLag() != nil {
				line.Lags[i] = new(p.GetLag().AsDuration().Seconds())
			}
			if i == len(out.Times) {
				out.Times = append(out.Times, h.GetSince().AsTime().Add(time.Duration(i)*h.GetInterval().AsDuration()).Unix())
			}
		}
		out.Series = append(out.Series, line)
	}
	v.w.Header().Set("Content-Type", "application/json")
	_ = json.NewEncoder(v.w).Encode(out) // it fails only if the browser has gone
}
