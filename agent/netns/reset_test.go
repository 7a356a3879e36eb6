package netns

import (
	"errors"
	"net"
	"net/netip"
	"os"
	"syscall"
	"testing"
)

func TestKernelNFSConnectionsAreReset(t *testing.T) {
	if os.Getenv("TARN_VM") == "" {
		t.Skip("needs a kernel that destroys sockets: runs in the virtual machine of test/vm (make suite-kernel-reset)")
	}
	for _, address := range []string{"127.0.0.1:0", "[::1]:0"} {
		ln, err := net.Listen("tcp", address)
		if err != nil {
			t.Fatal(err)
		}
		defer ln.Close()
		client, err := net.Dial("tcp", ln.Addr().String())
		if err != nil {
			t.Fatal(err)
		}
		defer client.Close()
		served, err := ln.Accept()
		port := ln.Addr().(*net.TCPAddr).AddrPort().Port()
		if err = errors.Join(err, Host.Reset(port, func(netip.Addr) bool { return false })); err != nil {
			t.Fatal(err)
		}
		if _, err := served.Write([]byte{1}); err != nil {
			t.Errorf("a client that does not match: %v", err)
		}
		if err := Host.Reset(port, netip.Addr.IsLoopback); err != nil {
			t.Fatal(err)
		}
		if _, err := served.Read(make([]byte, 1)); !errors.Is(err, syscall.ECONNABORTED) {
			t.Errorf("the connection at %s ends with %v", address, err)
		}
	}
}
