package chaos

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"testing"
	"time"

	"tarn/agent/endpoint"
	"tarn/agent/netns"
	"tarn/cmd/tarn/dev"
	"tarn/test/chaos/fabric"
	"tarn/test/chaos/nfs"
)

// sh runs a script in the network of a host.
func (a *arena) sh(host, script string, args ...string) {
	a.t.Helper()
	done := make(chan error)
	go func() {
		runtime.LockOSThread() // which ends with it
		if err := a.net.Enter(host); err != nil {
			done <- err
			return
		}
		done <- exec.Command("sh", append([]string{"-ec", script}, args...)...).Run()
	}()
	if err := <-done; err != nil {
		a.t.Fatal(script, ": ", err)
	}
}

// routeServices lets the agents have service addresses of mode l3.
func (a *arena) routeServices() {
	all := fabric.Services.String()
	a.sh(fabric.Home, "ip route add $0 dev tarn0", all)
	for _, n := range a.Nodes() {
		a.sh(n.Name, "ip route add blackhole $0; echo 1 >/proc/sys/net/ipv4/ip_forward", all)
		if n.Kind == dev.Agent {
			a.sh(n.Name, `printf '[[interface]]\nname = "tarn0"\ntags = ["front"]\n' >>"$0"`, filepath.Join(a.Dir(), "config", n.Name+".toml"))
		}
	}
}

// loseEndpoints does to a host's network namespaces what a power cut does.
func (a *arena) loseEndpoints(host string) error {
	dir := endpoint.DirOf(a.dataDir(host))
	all, err := filepath.Glob(dir + "/*/*/net")
	for _, n := range all {
		err = errors.Join(err, netns.Namespace(n).Destroy())
	}
	return errors.Join(err, os.RemoveAll(dir))
}

func probe(address string) {
	_, _ = net.DialTimeout("tcp", fmt.Sprint(address, ":", fabric.ProbePort), 50*time.Millisecond) // the fabric sees who refuses
}

// prober asks all hosts for the address of a share, again and again.
func (o *oracle) prober(ctx context.Context, share string) {
	for wait(ctx, 20*time.Millisecond) {
		probe(o.seen.share(share).GetServiceAddress().GetAddress())
	}
}

// follower is a client that knows nothing of a share but its service address.
func (o *oracle) follower(ctx context.Context, share string, chance *rand.Rand) {
	for wait(ctx, 200*time.Millisecond) {
		tree, replica := o.mountService(ctx, share)
		if tree != nil && o.begin() {
			tree = o.try(ctx, tree, place{}, share, replica, chance)
			o.idle.Done()
		}
		if tree != nil {
			_ = tree.Close()
		}
	}
}

// mountService also returns the replica whose host has answered.
func (o *oracle) mountService(ctx context.Context, share string) (tree *nfs.Tree, replica string) {
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	at := o.seen.share(share).GetServiceAddress()
	tree, _ = nfs.Mount(ctx, at.GetAddress()+":2049", at.GetPath())
	owner, copies := o.seen.owner(share)
	for _, r := range append(copies, owner) {
		if tree != nil && hostOf(r) == o.seen.arena.net.Holder(netip.MustParseAddr(at.GetAddress())) {
			replica = r.GetId()
		}
	}
	return tree, replica
}

// checkAddresses requires that no two hosts have answered for one address, and that its owner does now.
func (r *run) checkAddresses() error {
	answered, errs := r.net.Probes()
	r.count("answers for service addresses", answered)
	errs = errs[:min(len(errs), 3)]
	for _, share := range r.shares {
		errs = append(errs, eventually(r.t.Context(), patience, func(ctx context.Context) error {
			tree, replica := r.oracle.mountService(ctx, share)
			if owner, _ := r.seen.owner(share); tree == nil || tree.Close() != nil || replica != owner.GetId() {
				return fmt.Errorf("the address of share %s leads to %q, not to its owner", share, replica)
			}
			return nil
		}))
	}
	return errors.Join(errs...)
}

func TestOracleSeesTwoHostsAnswer(t *testing.T) {
	a := newArena(t, dev.Options{Servers: 1, Agents: 2})
	for _, host := range a.names(dev.Agent) {
		a.sh(host, "ip addr add 192.0.2.1 dev lo")
	}
	if err := eventually(t.Context(), patience, func(context.Context) error {
		probe("192.0.2.1")
		if _, twice := a.net.Probes(); len(twice) == 0 {
			return errors.New("it is not noticed")
		}
		return nil
	}); err != nil {
		t.Error(err)
	}
}
