package export

import (
	"context"
	"encoding/binary"
	"os"
	"time"

	"golang.org/x/sys/unix"
)

// Commands and places in struct cld_msg of linux/nfsd/cld.h, with which the kernel asks which
// clients may reclaim their state.
const (
	cldGraceStart = 4
	cldGetVersion = 5

	cldCommand, cldStatus, cldVersion = 1, 2, 8
)

// trackClients answers on a pipe that the kernel makes anew at each start. It waits there for a
// reader, for a second.
func (n *Nfsd) trackClients(ctx context.Context) error {
	for expected := time.Now(); ; {
		if pipe, err := os.OpenFile(n.where.Dir+"/rpc_pipefs/nfsd/cld", os.O_RDWR, 0); err == nil {
			// Both end with an error when the server stops.
			_ = eachUpcall(ctx, pipe, time.Second/2, func(message []byte) { _, _ = pipe.Write(cldAnswer(message, n.config.Grace > 0)) })
		}
		pause := 40 * time.Millisecond
		if time.Since(expected) > 5*time.Minute { // servers start one after the other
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

// cldAnswer agrees to everything. The list of former clients is empty, so the kernel skips its
// grace period. With grace there is no list: the kernel then asks about each client that comes.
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
