package notify_test

import (
	"bytes"
	"context"
	"io"
	"log/slog"
	"net"
	"net/mail"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"tarn/controlplane/notify"
	raftv1 "tarn/proto/tarn/raft/v1"
	tarnv1 "tarn/proto/tarn/v1"
)

// expectRoot waits, and wants root to get exactly these subjects.
func (w *world) expectRoot(d time.Duration, subjects ...string) {
	w.t.Helper()
	var got []string
	for _, m := range w.after(d, "root") {
		got = append(got, strings.TrimPrefix(m.GetSubject(), "[tarn] "))
	}
	if !slices.Equal(got, subjects) {
		w.t.Fatalf("root has got %q, want %q", got, subjects)
	}
}

func TestRootHearsOfCriticalProblemsUntilThereIsAReceiver(t *testing.T) {
	play(t, func(w *world) {
		var log bytes.Buffer
		cfg := w.config()
		cfg.TellsRoot, cfg.Logger = true, slog.New(slog.NewTextHandler(&log, nil))
		lead := func(ctx context.Context) error { return notify.Lead(ctx, cfg, w.commit) }
		stop := w.start(lead)
		w.have(lagging(w.replica.GetId()))
		w.quiet(time.Hour)
		w.have(down("s2"), lagging(w.replica.GetId()))
		w.expectRoot(time.Minute, "host s2 is down")
		stop()

		stop = w.start(lead)
		w.expectRoot(time.Hour)
		w.have()
		w.expectRoot(time.Minute, "Resolved: host down (s2)")
		w.addMail("mail")
		w.have(down("s3"))
		w.expect(time.Minute, "host s3 is down")
		w.expectRoot(0)
		stop()
		for text, want := range map[string]int{`level=ERROR msg="critical problem" `: 2, `level=ERROR msg="critical problem is over" `: 1} {
			if strings.Count(log.String(), text) != want {
				w.t.Errorf("want %d times %s in:\n%s", want, text, &log)
			}
		}
	})
}

func TestRootHearsOnceOfALostLeader(t *testing.T) {
	path := filepath.Join(t.TempDir(), "notifications")
	play(t, func(w *world) {
		cfg := w.config()
		cfg.TellsRoot = true
		watch := func(ctx context.Context) error {
			return notify.WatchLeader(ctx, cfg, path, func() bool { return false })
		}
		stop := w.start(watch)
		w.have(&tarnv1.Problem{
			Kind: noLeader, Severity: tarnv1.Severity_SEVERITY_CRITICAL, Text: "no leader",
			Resource: &tarnv1.ProblemResource{Kind: tarnv1.ResourceKind_RESOURCE_KIND_CLUSTER},
		})
		w.expectRoot(time.Minute, "no leader")
		stop()
		defer w.start(watch)()
		w.expectRoot(time.Hour)
		w.have()
		w.expectRoot(time.Minute, "Resolved: no leader")
	})
}

func TestMailToRoot(t *testing.T) {
	dir := t.TempDir()
	way := notify.RootMail{Socket: filepath.Join(dir, "s"), Program: filepath.Join(dir, "sendmail")}
	send := func(to *raftv1.ReceiverRecord) error {
		return notify.Sender{RootMail: way}.Send(t.Context(), to, notify.TestMessage("tarn", "s1"))
	}
	listener, err := net.Listen("unix", way.Socket)
	if err != nil {
		t.Fatal(err)
	}
	defer listener.Close()
	mails := make(chan []byte, 2)
	go func() {
		for _, answer := range []string{"accepted\n", ""} {
			if conn, err := listener.Accept(); err == nil {
				text, _ := io.ReadAll(conn)
				mails <- text
				_, _ = io.WriteString(conn, answer)
				_ = conn.Close()
			}
		}
	}()
	if err := send(notify.Root); err != nil || len(mails) != 0 {
		t.Fatalf("without a mail program: %v, and %d mails", err, len(mails))
	}
	if err := os.WriteFile(way.Program, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	if err := send(notify.Root); err != nil {
		t.Fatal(err)
	}
	m, err := mail.ReadMessage(bytes.NewReader(<-mails))
	if err != nil || m.Header.Get("To") != "root" || m.Header.Get("Subject") != "[tarn] Test message" {
		t.Errorf("the mail is %v: %v", m, err)
	}
	if err := send(notify.Root); err == nil {
		t.Error("a mail that the program has refused counts as sent")
	}
}
