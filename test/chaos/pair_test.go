package chaos

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"testing"
	"time"

	"tarn/cmd/tarn/dev"
	tarnv1 "tarn/proto/tarn/v1"
)

// Two servers and no witness: the schedules of TestChaos, and after every third one the death of a
// server, a takeover, and its return. A server is a node and the agent of the same number.
func TestChaosOfTwoServers(t *testing.T) {
	if suite.storage == "zfs" {
		t.Skip("skipped: the ids of boots need a mount namespace, which pools have of their own; test/deploy has two servers on ZFS")
	}
	r := newRunOf(t, dev.Options{Servers: 2, Agents: 2, Zones: 2})
	t.Logf("repeat with: make chaos SEED=%d", suite.seed)
	begun := time.Now()
	for n := suite.first; n < suite.first+suite.schedules && time.Since(begun) < suite.time/3 && !t.Failed(); n++ {
		if r.schedule(n); n%3 != 0 || t.Failed() {
			continue
		}
		if err := errors.Join(r.serverDies(1+n%2), eventually(t.Context(), patience, r.well)); err != nil {
			t.Fatalf("death after schedule %d: %v", n, err)
		}
		r.check(n)
		r.count("takeovers", 1)
	}
	r.summary()
}

// serverDies switches a server off. The other has to serve its own shares beyond every lease, and
// all of them after the takeover.
func (r *run) serverDies(number int) error {
	ctx, node, host := r.t.Context(), fmt.Sprint("control", number), fmt.Sprint("agent", number)
	anywhere := func(*tarnv1.Replica) bool { return true }
	if err := errors.Join(eventually(ctx, patience, r.well), r.allWritten(time.Now(), anywhere)); err != nil {
		return err
	}
	for _, name := range []string{host, node} {
		if _, err := r.reboot(ctx, name); err != nil {
			return err
		}
	}
	beyond := time.Now().Add(leaseTime + time.Second)
	if err := r.allWritten(beyond, func(owner *tarnv1.Replica) bool { return hostOf(owner) != host }); err != nil {
		return fmt.Errorf("without the other server: %w", err)
	}
	takeover := exec.CommandContext(ctx, suite.binary, "--config", filepath.Join(r.Dir(), "client.toml"), "takeover", "--"+node+"-is-off", "--"+host+"-is-off")
	if out, err := takeover.CombinedOutput(); err != nil {
		return fmt.Errorf("takeover: %w\n%s", err, out)
	}
	return r.allWritten(time.Now(), anywhere)
}

func (r *run) allWritten(since time.Time, counts func(owner *tarnv1.Replica) bool) error {
	return eventually(r.t.Context(), patience, func(context.Context) (err error) {
		for _, share := range r.shares {
			if owner, _ := r.seen.owner(share); counts(owner) {
				err = errors.Join(err, r.written(owner.GetId(), since))
			}
		}
		return err
	})
}

// withBootID shows a process the id of its host's boot, with which standing rights end.
func (a *arena) withBootID(n dev.Node, cmd *exec.Cmd) (err error) {
	a.mu.Lock()
	file := filepath.Join(a.Dir(), fmt.Sprintf("boot-%s-%d", n.Name, a.boots[n.Name]))
	a.mu.Unlock()
	const script = `mount --bind "$0" /proc/sys/kernel/random/boot_id && exec "$@"`
	cmd.Args = append([]string{"unshare", "--mount", "sh", "-c", script, file, cmd.Path}, cmd.Args[1:]...)
	if cmd.Path, err = exec.LookPath("unshare"); err != nil {
		return err
	}
	return os.WriteFile(file, []byte(file), 0o600)
}
