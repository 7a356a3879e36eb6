package agent

import (
	"context"
	"net"
	"strings"
	"testing"
	"time"

	"tarn/agent/conf"
	"tarn/agent/workers/workerstest"
	"tarn/internal/testenv"
	tarnv1 "tarn/proto/tarn/v1"
)

// A server that takes connections and answers nothing, as a process does that is stopped, is
// told of everywhere; and when it answers again, that too.
func TestHungNFSServerIsNoticed(t *testing.T) {
	p := newPlane()
	h := newHost(t, p, newCA(t), "a")
	h.cfg.Export = conf.ExportConfig{Server: conf.ExportEmbedded, Listen: testenv.FreeAddress(t), AnyPort: false}
	share, replica := ids(t)
	h.assign(active(share, replica, 1))
	h.start()
	p.await(t, replica, "writable", writable)
	if err := newNFSProbe(h.cfg)(t.Context()); err != nil {
		t.Fatalf("a server that is there: %v", err)
	}

	hung, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = hung.Close() }()
	short, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
	defer cancel()
	cfg := h.cfg
	cfg.Export.Listen = hung.Addr().String()
	deaf := newNFSProbe(cfg)(short)
	if deaf == nil {
		t.Fatal("a server that does not answer is taken for one that does")
	}
	var r *tarnv1.ReplicaReport
	var ready error
	eventually(t, "told not to be served", func() bool {
		h.nfs.note(deaf) // again: the server is asked every few seconds, and answers
		ready = h.Ready()
		p.mu.Lock()
		defer p.mu.Unlock()
		r = p.latest[replica]
		return !r.GetWritable()
	})
	if r.GetError().GetCode() != tarnv1.ReplicaErrorCode_REPLICA_ERROR_CODE_EXPORT_FAILED {
		t.Errorf("error %v", r.GetError())
	}
	if ready == nil || !strings.Contains(ready.Error(), "does not answer") {
		t.Errorf("ready: %v", ready)
	}
	p.await(t, replica, "served again", writable) // it is asked again
	eventually(t, "ready", func() bool { return h.Ready() == nil })
}

func TestShareNetworksDoNotNeedTheHostsServer(t *testing.T) {
	w := workerstest.Fixed{"tenant": &tarnv1.Assignment{Exports: &tarnv1.Exports{ShareServer: &tarnv1.Endpoint{}}}}
	s := &nfsServer{replicas: w, err: context.DeadlineExceeded}
	for id, want := range map[string]bool{"tenant": true, "other": false} {
		r := &tarnv1.ReplicaReport{ReplicaId: id, ObservedRole: tarnv1.Role_ROLE_ACTIVE, Writable: true, Exports: []*tarnv1.ReportedExport{{}}}
		if s.addFailure(r).GetWritable() != want {
			t.Errorf("writable is not %v: %v", want, r)
		}
	}
}
