package stream

import (
	"fmt"
	"io"
	"slices"
	"strings"
	"testing"
	"time"

	"tarn/agent/naming"
	"tarn/zfs"
	"tarn/zfs/memzfs"
)

// copier pulls from a rig that sends every snapshot.
type copier struct {
	*rig
	to *memzfs.Host
}

func newCopier(t *testing.T) copier {
	r := newRig(t, time.Minute, nil)
	r.grant.Past = func(_ string, _ []zfs.GUID, versions zfs.History) map[zfs.GUID]bool {
		all := map[zfs.GUID]bool{}
		for _, guid := range versions.GUIDs() {
			all[guid] = true
		}
		return all
	}
	return copier{r, memzfs.New(2, "pond")}
}

// pull makes one pull, and returns the names that it has brought.
func (c copier) pull(t *testing.T) string {
	t.Helper()
	req := c.request()
	_, have, _ := c.to.Peek("pond/d")
	req.Have = zfs.History(have).GUIDs()
	p, err := c.client.Pull(t.Context(), req)
	fatal(t, err)
	var names []string
	fatal(t, p.Each(func(step Step, data io.Reader) error {
		names = append(names, step.ToName)
		return c.to.Receive(t.Context(), zfs.ReceiveRequest{Target: "pond/d@" + step.ToName, Expect: step.To}, data)
	}))
	fatal(t, p.Finish())
	return strings.Join(names, " ")
}

func TestRuns(t *testing.T) {
	for name, test := range map[string]struct {
		snapshots, large, destroyed string
		pulls                       []string
	}{
		"the newest comes alone":      {snapshots: "a b c d e", pulls: []string{"a", "b c d", "e"}},
		"tarn's own come alone":       {snapshots: "a b c tarn-x d e f", pulls: []string{"a", "b c", "tarn-x", "d e", "f"}},
		"a large stream ends the run": {snapshots: "a b c d e f g", large: "c", pulls: []string{"a", "b c", "d"}},
		"a snapshot goes meanwhile":   {snapshots: "a b c d e f", destroyed: "d", pulls: []string{"a", "b c", "e", "f"}},
	} {
		t.Run(name, func(t *testing.T) {
			c := newCopier(t)
			for name := range strings.FieldsSeq(test.snapshots) {
				text := name
				if name == test.large {
					text = strings.Repeat("x", runBytes)
				}
				c.snapshot(t, name, text)
			}
			pulls := []string{c.pull(t)}
			if test.destroyed != "" {
				fatal(t, c.fs.DestroySnapshots(t.Context(), "tank/d", test.destroyed))
			}
			for len(pulls) < len(test.pulls) {
				pulls = append(pulls, c.pull(t))
			}
			if !slices.Equal(pulls, test.pulls) {
				t.Errorf("got %q, want %q", pulls, test.pulls)
			}
		})
	}
}

func TestRunKeepsTheConfirmedBaseAndItsEnd(t *testing.T) {
	c := newCopier(t)
	var made []zfs.GUID
	for i := range runSteps + 10 {
		made = append(made, c.snapshot(t, fmt.Sprint("s", i), "x"))
	}
	c.pull(t)
	if names := strings.Fields(c.pull(t)); len(names) != runSteps {
		t.Fatalf("a run of %d", len(names))
	}
	if held := c.held(t); len(held) != 2 || held[made[0]] != 1 || held[made[runSteps]] != 1 {
		t.Errorf("held are %v", held)
	}
}

func TestRunOfAnAbsentReceiverIsPinnedWhole(t *testing.T) {
	c := newCopier(t)
	for name := range strings.FieldsSeq("a b c d e") {
		c.snapshot(t, name, name)
	}
	c.pull(t)
	c.pull(t)
	c.held(t)
	at := c.server.steps["a"]["b"]
	at.sent = at.sent.Add(-runPatience)
	c.server.steps["a"]["b"] = at
	c.held(t)
	_, versions, _ := c.fs.Peek("tank/d")
	middle, _ := zfs.History(versions).Named("c")
	if !hasCursor(versions, middle, "b") {
		t.Errorf("the source has %v", versions)
	}
}

func TestStoppingSourceListsOnlyForACopyThatIsBehind(t *testing.T) {
	c := newCopier(t)
	c.snapshot(t, "a", "a")
	c.pull(t)
	stop := func() { _, c.grant.Stopping, _ = c.fs.Peek("tank/d") }
	stop()
	var calls []string
	c.fs.SetHooks(func(_ int, op, _ string) error { calls = append(calls, op); return nil }, nil)
	req := c.request()
	req.Have = c.grant.Stopping.GUIDs()
	p, err := c.client.Pull(t.Context(), req)
	fatal(t, err)
	if p.Close(); !p.Step.UpToDate() || len(calls) > 0 {
		t.Errorf("a copy with the head gets %+v, after the calls %v", p.Step, calls)
	}
	c.snapshot(t, "b", "b")
	c.snapshot(t, "final", "c")
	stop()
	c.grant.Stopping = slices.Delete(c.grant.Stopping, 1, 2) // another tool has taken b unnoticed
	if got := c.pull(t); got != "b" {
		t.Errorf("a copy that is behind gets %q", got)
	}
	req.Have = []zfs.GUID{c.grant.Stopping.Newest().GUID}
	final := naming.Final(c.grant.Epoch, time.Now())
	c.snapshot(t, final, "d")
	stop()
	calls = nil
	p, err = c.client.Pull(t.Context(), req)
	fatal(t, err)
	if p.Close(); p.Step.ToName != final || slices.Contains(calls, "list") {
		t.Errorf("a copy that lacks only the final snapshot gets %+v, after the calls %v", p.Step, calls)
	}
}
