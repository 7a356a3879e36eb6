package rights

import (
	"os"
	"slices"
	"strings"
	"testing"
	"time"
)

// manualTable returns the cells of the table in fencing.md that has this header.
func manualTable(t *testing.T, header string) (rows [][]string) {
	t.Helper()
	page, err := os.ReadFile("../../docs/operate/fencing.md")
	if err != nil {
		t.Fatal(err)
	}
	_, table, found := strings.Cut(string(page), header+"\n")
	if !found {
		t.Fatalf("fencing.md has no table %s", header)
	}
	table, _, _ = strings.Cut(table, "\n\n")
	for _, line := range strings.Split(table, "\n")[1:] {
		rows = append(rows, strings.Split(strings.Trim(line, "| "), " | "))
	}
	return rows
}

// The manual's table is the test's table. Each row is tried from each state.
func TestAdmissionFollowsTheManual(t *testing.T) {
	const patience = time.Minute
	begun := time.Unix(1e9, 0)
	late := begun.Add(patience + time.Second)
	events := map[string][]event{
		"the leader accepts the agent":                        {{answer: accepted, at: late}},
		"the leader refuses it":                               {{answer: refusal, at: begun.Add(patience)}},
		"the same, and it has a right that ends with a boot":  {{answer: refusal, at: begun, hasRightOfThisBoot: true}},
		"the same, after it has had a lease, or for too long": {{answer: refusal, at: begun, hadLease: true}, {answer: refusal, at: late}},
		"no leader answers, or it fails otherwise":            {{answer: noVerdict, at: late}},
		"the host is removed or revoked":                      {{answer: removed, at: begun}},
		"its ended certificate is denied for too long":        {{answer: certificateDenied, at: late}},
		"any other answer about that certificate": {
			{answer: certificateDenied, at: begun.Add(patience)}, {answer: certificateAnswered, at: late}, {answer: certificateUnanswered, at: late},
		},
	}
	states := []string{Unheard: "unheard", Admitted: "admitted", Refused: "refused", Displaced: "displaced", TurnedAway: "turned away"}
	rows := manualTable(t, "| event | "+strings.Join(states, " | ")+" |")
	if len(rows) != len(events) {
		t.Errorf("the manual has %d rows, the test %d", len(rows), len(events))
	}
	for _, row := range rows {
		if len(events[row[0]]) == 0 || len(row) != 1+len(states) {
			t.Fatalf("unknown row %q", row)
		}
		for from, cell := range row[1:] {
			name, wantEnd := strings.Trim(cell, "*"), strings.HasPrefix(cell, "**")
			for _, e := range events[row[0]] {
				got, end := admission{state: Admission(from), patience: patience, refusedSince: begun, deniedSince: begun}.next(e)
				if int(got.state) != slices.Index(states, name) || end != wantEnd {
					t.Errorf("%s, %s: %s, and rights end: %t; the manual says %s", states[from], row[0], states[got.state], end, cell)
				}
			}
		}
	}
}

func TestOnlyARefusalEndsTheAcceptance(t *testing.T) {
	for state, want := range map[Admission]bool{Unheard: true, Admitted: true, Refused: false, Displaced: false, TurnedAway: false} {
		if state.IsAccepted() != want {
			t.Errorf("state %d is accepted: %t", state, !want)
		}
	}
}

// Each new leader refuses a host for a moment, so that only an unbroken series counts.
func TestAnotherAnswerBreaksASeriesOfRefusals(t *testing.T) {
	for _, c := range []struct {
		series, between answer
		final           bool
	}{
		{refusal, refusal, true}, {refusal, noVerdict, false}, {refusal, accepted, false}, {refusal, certificateAnswered, true},
		{certificateDenied, certificateDenied, true}, {certificateDenied, certificateAnswered, false}, {certificateDenied, certificateUnanswered, false},
	} {
		a, at := admission{patience: time.Minute}, time.Unix(1e9, 0)
		for _, answer := range []answer{c.series, c.between, c.series} {
			a, _ = a.next(event{answer: answer, at: at})
			at = at.Add(40 * time.Second)
		}
		if a.state.IsFinal() != c.final {
			t.Errorf("%+v: the state is %d", c, a.state)
		}
	}
}

func TestWhenAHostIsAlone(t *testing.T) {
	now := time.Unix(1e9, 0)
	ago := func(seconds time.Duration) time.Time { return now.Add(-seconds * time.Second) }
	valid := bootWait{ends: ago(60), certificateEnds: ago(-1), toRegister: 20 * time.Second}
	ended := bootWait{ends: ago(60), certificateEnds: ago(1)}
	for name, c := range map[string]struct {
		admission
		wait  bootWait
		alone bool
	}{
		"no leader answers":           {admission{}, valid, true},
		"the network may be starting": {admission{}, bootWait{ends: ago(-1), certificateEnds: ago(-9)}, false},
		"refused":                     {admission{state: Refused}, valid, false},
		"displaced":                   {admission{state: Displaced}, valid, false},
		"turned away":                 {admission{state: TurnedAway}, valid, false},
		"ended, and not yet asked":    {admission{}, ended, false},
		"ended, and no node answers":  {admission{certificate: event{answer: certificateUnanswered, at: ago(5)}}, ended, true},
		"ended, and asked too early":  {admission{certificate: event{answer: certificateUnanswered, at: ago(61)}}, ended, false},
		"ended, and a node answers":   {admission{certificate: event{answer: certificateAnswered, at: ago(5)}}, ended, false},
		"ended, and denied":           {admission{certificate: event{answer: certificateDenied, at: ago(5)}}, ended, false},
		"just renewed":                {admission{certificate: event{answer: certificateAnswered, at: ago(20)}}, valid, false},
		"renewed, and then silence":   {admission{certificate: event{answer: certificateAnswered, at: ago(21)}}, valid, true},
	} {
		if got := c.isAlone(now, c.wait); got != c.alone {
			t.Errorf("%s: alone is %t", name, got)
		}
	}
}
