package netns

import (
	"bytes"
	"net/netip"
	"testing"
)

// That kernels understand the frames is tested in test/addresses.
func FuzzClaimant(f *testing.F) {
	mac, both := []byte{2, 0, 0, 0, 0, 1}, []netip.Addr{netip.MustParseAddr("192.0.2.1"), netip.MustParseAddr("fd00::1")}
	for _, a := range both {
		claim := announceFrame(mac, a)
		if !bytes.Equal(claimant(claim, a), mac) || claimant(claim, a.Next()) != nil || claimant(probeFrame(mac, a), a) != nil {
			f.Errorf("%s: an announcement claims its address, and nothing else does", a)
		}
		f.Add(claim)
	}
	f.Fuzz(func(t *testing.T, frame []byte) {
		for _, a := range both {
			if claimant(frame, a) != nil && !bytes.Contains(frame, a.AsSlice()) {
				t.Errorf("%x claims %s", frame, a)
			}
		}
	})
}
