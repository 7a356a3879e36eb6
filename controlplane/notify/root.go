package notify

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"mime"
	"net"
	"os"
	"time"

	raftv1 "tarn/proto/tarn/raft/v1"
	tarnv1 "tarn/proto/tarn/v1"
)

// Sendmail is the machine's own mail program, which tarn-mail@.service runs.
const Sendmail = "/usr/sbin/sendmail"

// root stands in while a cluster has no receiver. It hears only of critical problems. The ids of real receivers are UUIDs.
var root = &raftv1.ReceiverRecord{Receiver: &tarnv1.Receiver{Id: "root", Name: "root", Kind: kindMail}}

// RootMail is the way to root's mail. The zero value sends nothing.
type RootMail struct {
	// Socket takes one mail on each connection, and answers "accepted" once Program has taken it.
	Socket, Program string
}

// Works reports whether this machine has mail.
func (r RootMail) Works() bool {
	_, noSocket := os.Stat(r.Socket)
	_, noProgram := os.Stat(r.Program)
	return !errors.Is(noSocket, fs.ErrNotExist) && !errors.Is(noProgram, fs.ErrNotExist)
}

// send hands m to the mail program. A machine without mail is no error.
func (r RootMail) send(ctx context.Context, m *tarnv1.Notification) error {
	if !r.Works() {
		return nil
	}
	conn, err := new(net.Dialer).DialUnix(ctx, "unix", nil, &net.UnixAddr{Name: r.Socket, Net: "unix"})
	if err != nil {
		return err
	}
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { _ = conn.Close() })()
	if _, err := io.WriteString(conn, rootMailText(m)); err != nil {
		return err
	}
	if err := conn.CloseWrite(); err != nil {
		return err
	}
	// A child of the mail program may keep the connection open, so its end is not waited for.
	var answer string
	if _, err := fmt.Fscanln(conn, &answer); err != nil || answer != "accepted" {
		return fmt.Errorf("%s has not taken the mail; `journalctl -e -u 'tarn-mail@*'` says why", r.Program)
	}
	return nil
}

// rootMailText returns m as sendmail reads it. That adds the sender and the domain, which go-mail would demand here.
func rootMailText(m *tarnv1.Notification) string {
	return "To: root\n" +
		"Subject: " + mime.BEncoding.Encode("utf-8", m.GetSubject()) + "\n" +
		"Date: " + m.GetCreatedAt().AsTime().Format(time.RFC1123Z) + "\n" +
		"Auto-Submitted: auto-generated\n" +
		"MIME-Version: 1.0\n" +
		"Content-Type: text/plain; charset=utf-8\n" +
		"Content-Transfer-Encoding: 8bit\n\n" +
		bodyOf(m)
}
