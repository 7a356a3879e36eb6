package web

import (
	"cmp"
	"context"
	"encoding/json"
	"net/http"
	"slices"
	"time"

	"tarn/internal/display"
	tarnv1 "tarn/proto/tarn/v1"
)

const (
	// maxStates is the number of states that the history lists at first, and maxOfDay that for a chosen day. The timeline shows all.
	maxStates, maxOfDay = 6, 1500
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
	// Newest has the newest states of Day first, and More counts its older ones. Paged means that the query has chosen the day.
	Newest []*tarnv1.HistoryState
	More   int
	Paged  bool
	// Earlier and Later are the nearest days that have states, or "".
	Day, Earlier, Later string
	// Reverted are the share's reverts, the newest first.
	Reverted  []*tarnv1.LineageEntry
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
	ctx, cancel := context.WithTimeout(v.ctx, nodePatience)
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
		h.From, h.Reverts = states[0].GetTakenAt().AsTime(), v.May(actRevert) && (&shareRow{Share: share}).Irreversible() == ""
		h.turnTo(v.Query("day"), states)
	}
	for _, e := range slices.Backward(share.GetFencing().GetLineage()) {
		if e.GetReverted() {
			h.Reverted = append(h.Reverted, e)
		}
	}
	for _, r := range found.GetReplicas() {
		h.Lanes = append(h.Lanes, h.lane(r, found.GetStates()))
	}
	s.views.write(v.w, http.StatusOK, "share", "history", h)
}

func dayOf(s *tarnv1.HistoryState) string { return s.GetTakenAt().AsTime().Format(time.DateOnly) }

// turnTo lists the states of a day, or without one the newest. states has the oldest first.
func (h *history) turnTo(day string, states []*tarnv1.HistoryState) {
	h.Day, h.Paged = cmp.Or(day, dayOf(states[len(states)-1])), day != ""
	for _, s := range slices.Backward(states) {
		switch of := dayOf(s); {
		case of > h.Day:
			h.Later = of
		case of == h.Day:
			h.Newest = append(h.Newest, s)
		default:
			h.Earlier = cmp.Or(h.Earlier, of)
		}
	}
	limit := maxStates
	if h.Paged {
		limit = maxOfDay
	}
	h.Newest, h.More = first(h.Newest, limit)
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
