package controlplane

import (
	"log"
	"strings"

	"tarn/controlplane/audit"
)

// refusals receives the HTTP server's error log, and writes failed TLS handshakes to the audit file. A
// client with a foreign or expired certificate never reaches a handler, so this is the only place to
// record it.
type refusals struct{ node *Node }

// Write implements io.Writer. Each call is one line of the server's log.
func (r refusals) Write(line []byte) (int, error) {
	text := strings.TrimSpace(string(line))
	r.node.log.Debug("listener", "message", text)
	rest, failed := strings.CutPrefix(text, "http: TLS handshake error from ")
	// EOF means that the peer disconnected, as port scans do, and not that it was refused.
	if failed && !strings.HasSuffix(rest, ": EOF") {
		remote, why, _ := strings.Cut(rest, ": ")
		r.node.denied(audit.Entry{Actor: "nobody", Remote: remote, Action: "tls handshake", Details: why})
	}
	return len(line), nil
}

func (n *Node) listenerLog() *log.Logger { return log.New(refusals{n}, "", 0) }

// refusedRaft audits a peer that has a certificate of the cluster but may not use Raft.
func (n *Node) refusedRaft(peer, remote string) {
	n.denied(audit.Entry{Actor: peer, Remote: remote, Action: "raft"})
}

// revoked reports whether an identity has been revoked.
func (n *Node) revoked(id string) bool { return n.fsm.View().Revoked(id) }

func (n *Node) denied(e audit.Entry) {
	if err := n.audit.Denied(e); err != nil {
		n.log.Error("a refusal could not be written to the audit file", "err", err)
	}
}
