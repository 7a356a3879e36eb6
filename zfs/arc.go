package zfs

import (
	"os"
	"strings"
)

// compressedARC is the parameter of the kernel module that lets its cache keep blocks compressed. While that is off, a stream
// with -c or -w can hold blocks that are received without an error and cannot be read (OpenZFS before its commit 7e556b3245).
const compressedARC = "zfs_compressed_arc_enabled"

// cacheMayBeUncompressed reports whether this process has ever seen compressedARC off. Blocks stay in the cache as they are
// when it is turned on again.
func (h *Host) cacheMayBeUncompressed() bool {
	value, _ := os.ReadFile(h.parameters + "/" + compressedARC) // zfs-fuse has none
	if strings.TrimSpace(string(value)) == "0" {
		h.uncompressed.Store(true)
	}
	return h.uncompressed.Load()
}

// withoutStoredBlocks changes a request so that its stream has no block in the form in which the pool stores it.
func withoutStoredBlocks(req SendRequest) (SendRequest, error) {
	resumed, _ := ParseToken(req.ResumeToken) // sendInvocation refuses a bad token
	switch {
	case req.Flags.Raw || resumed.Flags.Raw:
		return req, &Error{
			Op: "send", Object: req.Dataset, Class: ErrStreamRefused,
			Text: "the module parameter " + compressedARC + " is or was 0 on the sending host, and OpenZFS would send encrypted blocks that cannot be read",
			Next: "remove " + compressedARC + "=0 from /etc/modprobe.d there, and reboot that host to empty its cache",
		}
	case resumed.Flags.Compressed:
		return req, &Error{Op: "send", Object: "token", Class: ErrTokenInvalid, Text: "it is of a compressed stream, and " + compressedARC + " is 0"}
	}
	req.Flags.Compressed = false
	return req, nil
}
