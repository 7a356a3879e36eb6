package testenv

import (
	"errors"
	"fmt"
	"net"
	"os"
	"sync/atomic"
	"syscall"
	"testing"
)

// ClosedPort returns an address on loopback that refuses connections until the test ends. Nodes try the
// addresses of silent hosts, so a host without an agent needs one.
func ClosedPort(t testing.TB) string {
	t.Helper()
	fd, err := syscall.Socket(syscall.AF_INET, syscall.SOCK_STREAM|syscall.SOCK_CLOEXEC, 0)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = syscall.Close(fd) })
	if err := syscall.Bind(fd, &syscall.SockaddrInet4{Addr: [4]byte{127, 0, 0, 1}}); err != nil {
		t.Fatal(err)
	}
	bound, err := syscall.Getsockname(fd)
	if err != nil {
		t.Fatal(err)
	}
	return fmt.Sprint("127.0.0.1:", bound.(*syscall.SockaddrInet4).Port)
}

// The ports of Listen lie below those that Linux gives to sockets that name none.
const firstPort, ports = 12000, 20000

var portsTaken atomic.Uint32

// Listen returns a listener whose address stays free after it is closed, so that a server can start there again. The
// IP address is this process's own, and neither Listen nor the kernel gives the port to another socket.
func Listen(t testing.TB) net.Listener {
	t.Helper()
	pid := os.Getpid()
	ip := net.IPv4(127, byte(1+pid>>14&0x7f), byte(pid>>7&0x7f), byte(1+pid&0x7f))
	for range ports {
		l, err := net.ListenTCP("tcp", &net.TCPAddr{IP: ip, Port: firstPort + int(portsTaken.Add(1)%ports)})
		if err == nil {
			return l
		}
		if !errors.Is(err, syscall.EADDRINUSE) { // another program may listen on all addresses
			t.Fatal(err)
		}
	}
	t.Fatalf("no port of %s is free", ip)
	return nil
}

// FreeAddress returns an address like that of Listen, for a server that opens its port itself.
func FreeAddress(t testing.TB) string {
	t.Helper()
	l := Listen(t)
	defer l.Close()
	return l.Addr().String()
}
