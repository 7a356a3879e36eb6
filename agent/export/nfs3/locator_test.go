package nfs3

import (
	"bytes"
	"io"
	"net"
	"sync"
	"testing"
	"time"
)

func TestLockIsRefusedAtOnce(t *testing.T) {
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	var serving sync.WaitGroup
	t.Cleanup(serving.Wait)
	serving.Go(func() { _ = Locator{}.Serve(t.Context(), ln) })
	conn, err := net.Dial("tcp", ln.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	_ = conn.SetDeadline(time.Now().Add(time.Minute))
	words := func(all ...uint32) []byte {
		var e encoder
		for _, w := range all {
			e.u32(w)
		}
		return e.b
	}
	// Each call has the same id and no credentials.
	ask := func(program, version, procedure uint32, arguments, want []byte) {
		t.Helper()
		call := append(words(1, 0, 2, program, version, procedure, 0, 0, 0, 0), arguments...)
		if _, err := conn.Write(append(words(1<<31|uint32(len(call))), call...)); err != nil {
			t.Fatal(err)
		}
		want = append(words(1<<31|uint32(24+len(want)), 1, 1, 0, 0, 0, 0), want...)
		got := make([]byte, len(want))
		if _, err := io.ReadFull(conn, got); err != nil || !bytes.Equal(got, want) {
			t.Fatalf("got %x, want %x: %v", got, want, err)
		}
	}
	const getPort, lock, cookie = 3, 2, 77
	ask(programMapper, 2, getPort, words(programLocks, 4, protocolTCP, 0), words(PortMapper))
	ask(programLocks, 4, lock, words(4, cookie, 1, 1, 0, 0, 0, 5, 0, 0, 0, 0, 0, 0), words(4, cookie, noLocks))
}
