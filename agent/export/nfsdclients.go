package export

import (
	"context"
	"encoding/binary"
	"os"
	"time"

	"golang.org/x/sys/unix"
)

// Commands and field offsets of struct cld_msg in linux/nfsd/cld.h, with which the kernel asks which
// clients may reclaim their state.
const (
	cldGraceStart = 4
	cldGetVersion = 5

	cldCommand, cldStatus, cldVersion = 1, 2, 8
)

// trackClients answers the upcalls that nfsdcld would. The kernel recreates their pipe at each start
// of the server and waits only a second for a reader, so trackClients polls for it.
func (n *Nfsd) trackClients(ctx context.Context) error {
	for expected := time.Now(); ; {
		if pipe, err := os.OpenFile(n.where.Dir+"/rpc_pipefs/nfsd/cld", os.O_RDWR, 0); err == nil {
			// The read and the write fail when the server stops, which is expected.
			_ = eachUpcall(ctx, pipe, time.Second/2, func(message []byte) { _, _ = pipe.Write(cldAnswer(message, n.config.Grace > 0)) })
		}
		pause := 40 * time.Millisecond
		if time.Since(expected) > 5*time.Minute { // a start can take long, because servers start one at a time
			pause = time.Minute
		}
		select {
		case <-ctx.Done():
			return nil
		case <-n.starting:
			expected = time.Now()
		case <-time.After(pause):
		}
	}
}

// cldAnswer turns a cld message into its successful reply, in place. The list of former clients is
// empty, so the kernel skips its grace period. If grace is true, the request for the list is refused
// instead, and the kernel then asks about each client that connects.
func cldAnswer(message []byte, grace bool) []byte {
	switch {
	case len(message) <= cldVersion:
	case message[cldCommand] == cldGetVersion:
		message[cldVersion] = 1
	case message[cldCommand] == cldGraceStart && grace:
		binary.NativeEndian.PutUint16(message[cldStatus:], uint16(1<<16-unix.EOPNOTSUPP))
	}
	return message
}
