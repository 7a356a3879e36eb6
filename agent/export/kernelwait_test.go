package export

import (
	"encoding/binary"
	"errors"
	"os"
	"slices"
	"strings"
	"testing"
	"time"
)

// handleAnswer returns "waits", "stale", or the path with which the kernel's question about the share is answered.
func (f fakeServer) handleAnswer() string {
	answer, known := f.answerHandle(`10.0.0.1 6 \x`+fsidHex(Export{FSID: shareFSID})+"\n", time.Now())
	if words := strings.Fields(answer); known && len(words) == 5 {
		return words[4]
	}
	return map[bool]string{false: "waits", true: "stale"}[known]
}

func TestClientsWaitUntilTheyAreDismissed(t *testing.T) {
	k, ctx := newFakeServer(t), t.Context()
	apply := func() error {
		_, _, err := k.Apply(ctx, aMount, exportsOf(shareFSID, rule("1", "10.0.0.1", rw)), false)
		return err
	}
	for _, step := range []struct {
		name   string
		do     func() error
		answer string
	}{
		{"apply", apply, aMount},
		{"dismiss an export in force", func() error { return k.Dismiss(ctx, shareFSID) }, aMount},
		{"suspend", func() error { return k.Suspend(ctx, aMount) }, "waits"},
		{"apply again", apply, aMount},
		{"boot", func() error { return os.RemoveAll(k.config.Permits) }, "waits"},
		{"dismiss", func() error { return k.Dismiss(ctx, shareFSID) }, "stale"},
	} {
		err := step.do()
		all, unlisted := k.List(ctx)
		_, noFile := os.Stat(k.file(aMount))
		waits, listed := slices.ContainsFunc(all, func(e Export) bool { return e.Waits }), step.answer != "stale"
		if err = errors.Join(err, unlisted); err != nil || k.handleAnswer() != step.answer || waits != (step.answer == "waits") ||
			strings.Contains(k.read(t), aMount) != listed || (noFile == nil) != listed {
			t.Fatalf("%s: %v; the answer is %s, the exports are %v, etab is %q", step.name, err, k.handleAnswer(), all, k.read(t))
		}
	}
}

// Without a permit such an export would stay in force.
func TestExportOfAnEarlierReleaseIsRemovedBySuspend(t *testing.T) {
	k := newFakeServer(t)
	mustApply(t, k, aMount, exportsOf(shareFSID, rule("1", "10.0.0.1", rw)), false)
	earlier := strings.ReplaceAll(k.read(t), k.permitOption(aMount), "mountpoint")
	if err := errors.Join(os.WriteFile(k.etab, []byte(earlier), 0o600), k.Suspend(t.Context(), aMount)); err != nil || k.read(t) != "" {
		t.Errorf("%v; etab is %q", err, k.read(t))
	}
}

func TestClientsMayReclaimUntilTheirGraceIsOver(t *testing.T) {
	records := clientRecords(t.TempDir())
	ask := func(command byte, name string) (names []string) {
		message := make([]byte, cldName+1024)
		message[cldCommand] = command
		binary.NativeEndian.PutUint16(message[cldNameLength:], uint16(copy(message[cldName:], name)))
		replies, err := records.answer(message, false)
		if err != nil {
			t.Fatal(err)
		}
		for _, reply := range replies[:len(replies)-1] {
			names = append(names, strings.TrimRight(string(reply[cldName:]), "\x00"))
		}
		return slices.Sorted(slices.Values(names))
	}
	for _, name := range []string{"back", "away", "unmounted"} {
		ask(cldCreate, name)
	}
	ask(cldRemove, "unmounted")
	for range 2 { // the first grace period is interrupted
		if got := ask(cldGraceStart, ""); !slices.Equal(got, []string{"away", "back"}) {
			t.Errorf("%q may reclaim", got)
		}
	}
	ask(cldCreate, "back")
	ask(cldGraceDone, "")
	if got := ask(cldGraceStart, ""); !slices.Equal(got, []string{"back"}) {
		t.Errorf("at the next start %q may reclaim", got)
	}
}

func TestClientsOfAnOlderReleaseAreRecorded(t *testing.T) {
	proc, records := t.TempDir(), clientRecords(t.TempDir()+"/new")
	info := "clientid: 0x1\nname: \"Linux NFSv4.2 \\x22\\xff\"\nminor version: 2\nImplementation name: \"Linux\"\n"
	if err := errors.Join(os.MkdirAll(proc+"/clients/3", 0o700), os.WriteFile(proc+"/clients/3/info", []byte(info), 0o600), records.catchUp(proc)); err != nil {
		t.Fatal(err)
	}
	if name, err := os.ReadFile(strings.Join(records.files(clientSuffix), "")); string(name) != "Linux NFSv4.2 \"\xff" {
		t.Errorf("the record is %q, %v", name, err)
	}
}
