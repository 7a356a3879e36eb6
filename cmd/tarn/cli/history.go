package cli

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"google.golang.org/protobuf/types/known/timestamppb"

	"tarn/cmd/tarn/command"
	"tarn/controlplane/client"
	"tarn/internal/display"
	"tarn/internal/extraspec"
	tarnv1 "tarn/proto/tarn/v1"
)

type shareHistory struct {
	Share string `arg:"" help:"Name, id, dataset or path of the share."`
	At    moment `help:"List only the newest state at or before this time: ${times}." placeholder:"TIME"`
	consistentFlag
	maxWaitFlags
}

func (c *shareHistory) Run(ctx context.Context, a *app, api *client.Client) error {
	id, err := a.shareID(ctx, c.Share)
	if err != nil {
		return err
	}
	if err := c.At.lookUp(ctx, a, id); err != nil {
		return err
	}
	h, err := api.Shares.GetShareHistory(ctx, &tarnv1.GetShareHistoryRequest{Id: id, At: c.At.Timestamp, Consistent: c.Consistent, MaxWait: c.wait()})
	if err != nil {
		return err
	}
	if a.Output != "table" {
		err = a.PrintMachine(a.stdout, h)
	} else {
		err = historyView(h).printList(a, a.stdout, h.GetStates())
	}
	if c.At.Timestamp == nil && !c.Consistent && a.ForPeople() {
		a.printAside(ctx, h)
	}
	for _, o := range h.GetHeldOrders() {
		fmt.Fprintf(a.stderr, "on %s, %s\n", cmp.Or(o.GetHost(), "an off-site host"), command.LocalTimes(display.HeldOrder(o)))
	}
	return cmp.Or(err, a.reportGaps(h))
}

func historyView(h *tarnv1.ShareHistory) view[*tarnv1.HistoryState] {
	taken := func(s *tarnv1.HistoryState) string { return stampText(s.GetTakenAt()) }
	holders := func(s *tarnv1.HistoryState) string {
		var places []string
		for _, r := range h.GetReplicas() {
			if slices.Contains(s.GetReplicaIds(), r.GetReplicaId()) {
				places = append(places, display.PlaceAmong(r, h.GetReplicas()))
			}
		}
		return strings.Join(places, ", ")
	}
	list := []column[*tarnv1.HistoryState]{
		{"TIME", taken},
		{"CHANGED", func(s *tarnv1.HistoryState) string { return bytesText(s.GetChangedBytes()) }},
		{"MADE BY", truncated(display.Maker)},
		{"REPLICAS", holders},
		{"IN .zfs/snapshot", (*tarnv1.HistoryState).GetName},
	}
	if slices.ContainsFunc(h.GetStates(), func(s *tarnv1.HistoryState) bool { return s.GetMember() != "" }) {
		list = slices.Insert(list, 1, column[*tarnv1.HistoryState]{"MEMBER", (*tarnv1.HistoryState).GetMember})
	}
	return view[*tarnv1.HistoryState]{id: taken, list: list}
}

// reportGaps prints to stderr which replicas' states are missing from the list. It returns an error if
// no host answered.
func (a *app) reportGaps(h *tarnv1.ShareHistory) error {
	answered := false
	for _, r := range h.GetReplicas() {
		answered = answered || r.GetError() == ""
		if r.GetError() != "" {
			fmt.Fprintf(a.stderr, "the states on %s are unknown: %s\n", display.PlaceAmong(r, h.GetReplicas()), command.Sentence(r.GetError()))
		} else if r.GetOmitted() > 0 {
			fmt.Fprintf(a.stderr, "the %d oldest states on %s are not listed; --at TIME finds them\n", r.GetOmitted(), placeText(r))
		}
	}
	if !answered {
		return fail(exitUnavailable, "no host has answered").next("`tarn replica list --share %s` shows which hosts are up", h.GetShareId())
	}
	return nil
}

// reportChosenState prints to stderr which past state was selected for a TIME argument, if one was
// given.
func (a *app) reportChosenState(asked moment, taken *timestamppb.Timestamp) {
	if asked.Timestamp != nil {
		fmt.Fprintf(a.stderr, "the newest state at or before %s is the one of %s\n", stampText(asked.Timestamp), stampText(taken))
	}
}

// historiesText returns one line per replica of a share, with its retention policy and the extent of
// its history.
func historiesText(s *tarnv1.Share) string {
	var lines []string
	for _, h := range s.GetHistories() {
		place := display.PlaceAmong(h, s.GetHistories())
		line := place + ": keeps " + h.GetKeep()
		if h.GetKeep() == "" || strings.EqualFold(h.GetKeep(), extraspec.KeepNone) {
			line = place + ": no policy"
		}
		if text := extentText(h.GetExtent()); text != "" {
			line += "; " + text
		}
		for _, former := range h.GetFormerKeeps() {
			if former.GetRecovered() {
				line += "\n  the recovered states stay until " + stampText(former.GetUntil()) + "; `tarn share set --now` leaves them to the policy"
				continue
			}
			line += fmt.Sprintf("\n  the former policy %s protects its states until %s; set it again to keep them",
				cmp.Or(former.GetKeep(), extraspec.KeepNone), stampText(former.GetUntil()))
		}
		if n := int(h.GetExtent().GetWaitingStates()); n > 0 && len(h.GetFormerKeeps()) > 0 {
			line += "\n  to be removed then: " + command.Plural(n, "state")
		}
		lines = append(lines, strings.Join(append([]string{line}, ownPolicies(h)...), "\n  "))
	}
	return strings.Join(lines, "\n")
}

// missingKeysText returns a line for each replica that cannot be served for lack of a key.
func missingKeysText(s *tarnv1.Share) string {
	var lines []string
	for _, h := range s.GetHistories() {
		if h.GetKeyMissing() {
			lines = append(lines, display.PlaceAmong(h, s.GetHistories())+" has no key, and cannot serve the share; `tarn replica show "+h.GetReplicaId()+"` says more")
		}
	}
	return strings.Join(lines, "\n")
}

func extentText(e *tarnv1.HistoryExtent) string {
	if e.GetStates() == 0 {
		return ""
	}
	return fmt.Sprintf("%s back to %s, in %s", command.Plural(int(e.GetStates()), "state"), stampText(e.GetSince()), bytesText(e.GetBytes()))
}

func originText(s *tarnv1.Share) string {
	if s.GetOrigin() == nil {
		return ""
	}
	return s.GetOrigin().GetShareId() + " at " + stampText(s.GetOrigin().GetTakenAt())
}
