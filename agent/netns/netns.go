// Package netns gives an address a network namespace of its own, and connects that to a network.
//
// It hides netlink, ARP and neighbour discovery. It keeps no state: a namespace is a path, so that
// every process of a host can act on it. It imports nothing of tarn.
package netns

import (
	"errors"
	"fmt"
	"os"
	"runtime"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"
)

// Namespace is the file at which a network namespace is mounted.
type Namespace string

// Host is the namespace of this process. Its Do calls the function directly.
const Host Namespace = ""

// Do runs f in the namespace, on a dedicated OS thread that exits afterwards. Sockets that f opens and
// processes that it starts stay in the namespace; goroutines that it starts run outside of it.
func (n Namespace) Do(f func() error) error {
	if n == Host {
		return f()
	}
	return onThread(n.enter, f)
}

func onThread(enter, f func() error) error {
	done := make(chan error, 1)
	go func() {
		runtime.LockOSThread()
		if unix.Gettid() == unix.Getpid() { // avoid the main thread: it never exits, and /proc/self shows its namespace
			defer runtime.UnlockOSThread()
			done <- onThread(enter, f)
		} else if err := enter(); err != nil {
			done <- fmt.Errorf("enter network namespace: %w", err)
		} else {
			done <- f()
		}
	}()
	return <-done
}

func (n Namespace) enter() error {
	file, err := os.Open(string(n))
	if err != nil {
		return err
	}
	defer file.Close()
	return unix.Setns(int(file.Fd()), unix.CLONE_NEWNET)
}

// Exists reports whether a network namespace is mounted at n.
func (n Namespace) Exists() bool {
	var st unix.Statfs_t
	return unix.Statfs(string(n), &st) == nil && st.Type == unix.NSFS_MAGIC
}

// Make creates the namespace with only a loopback interface, unless it exists.
func (n Namespace) Make() error {
	if n.Exists() {
		return nil
	}
	return inNew(func() error {
		// Reset settings inherited from the host. Errors are ignored: in containers the settings are
		// read-only, and nothing depends on them.
		for _, key := range []string{"ipv4/ip_forward", "ipv4/conf/all/rp_filter", "ipv4/conf/default/rp_filter", "ipv6/conf/default/accept_ra", "ipv6/conf/default/accept_dad"} {
			_ = os.WriteFile("/proc/sys/net/"+key, []byte("0"), 0)
		}
		if err := errors.Join(netlink.LinkSetUp(linkNamed("lo")), os.WriteFile(string(n), nil, 0o600)); err != nil {
			return err
		}
		return unix.Mount("/proc/thread-self/ns/net", string(n), "", unix.MS_BIND, "")
	})
}

// inNew runs f in a new namespace.
func inNew(f func() error) error {
	return onThread(func() error { return unix.Unshare(unix.CLONE_NEWNET) }, f)
}

// Destroy removes the namespace and its links. One that does not exist is no error.
func (n Namespace) Destroy() error {
	if !n.Exists() {
		return nil
	}
	if err := n.eachLink(netlink.LinkDel); err != nil {
		return fmt.Errorf("delete links: %w", err)
	}
	return errors.Join(unix.Unmount(string(n), unix.MNT_DETACH), os.Remove(string(n)))
}

func (n Namespace) eachLink(do func(netlink.Link) error) error {
	return n.Do(func() (err error) {
		for _, name := range []string{Uplink, hostLink, newLink} {
			link, failed := netlink.LinkByName(name)
			if failed == nil {
				failed = do(link)
			}
			if !isAbsent(failed) {
				err = errors.Join(err, failed)
			}
		}
		return err
	})
}

// linkNamed returns a link with only its name set, from which netlink looks up the index.
func linkNamed(name string) netlink.Link {
	return &netlink.Device{Name: name}
}

func isAbsent(err error) bool {
	_, none := errors.AsType[netlink.LinkNotFoundError](err)
	return none || errors.Is(err, unix.ENODEV)
}
