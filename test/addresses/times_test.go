package addresses

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	tarnv1 "tarn/proto/tarn/v1"
	"tarn/test/chaos/nfs"
)

var (
	promotions = flag.Int("promotions", 2, "planned promotions under writing clients")
	many       = flag.Int("many", 20, "shares that leave one host together")
	every      = flag.Duration("every", 500*time.Millisecond, "pause of the kernel's clients between two writes")
	runIn      = flag.Duration("run-in", 0, "how long they write before the first event; within 15s both hosts know them")
	cuts       = flag.Bool("cuts", false, "cut network and power under the kernel's clients, too")
	clients    = flag.Int("clients", 0, "further machines with the kernel's client")
)

// writeWithin mounts anew and writes a file: the handles of the embedded server are one host's.
func (s *site) writeWithin(d time.Duration, host, path, name string) error {
	ctx, cancel := context.WithTimeout(s.t.Context(), d)
	defer cancel()
	tree, err := nfs.Mount(ctx, s.text(host)+":2049", path)
	if err != nil {
		return err
	}
	defer tree.Close()
	return tree.Write(ctx, name, []byte(name))
}

// writer tries to write a file after each pause. What it returns waits for one more file, checks
// that all confirmed ones are there, and gives the longest time without a confirmation.
func (s *site) writer(host, path string, pause time.Duration) func() time.Duration {
	ctx, stop := context.WithCancel(s.t.Context())
	var confirmed []string
	var longest time.Duration
	var writing sync.WaitGroup
	writing.Go(func() {
		for last, tick := time.Now(), time.Tick(pause); s.t.Context().Err() == nil; <-tick {
			name, final := fmt.Sprint(time.Now().UnixNano()), ctx.Err() != nil
			if s.writeWithin(max(pause, 100*time.Millisecond), host, path, name) == nil {
				confirmed, longest, last = append(confirmed, name), max(longest, time.Since(last)), time.Now()
				if final {
					return
				}
			}
		}
	})
	return func() time.Duration {
		stop()
		writing.Wait()
		tree, err := nfs.Mount(s.t.Context(), s.text(host)+":2049", path)
		s.must(err)
		defer tree.Close()
		for _, name := range confirmed {
			if got, err := tree.Read(s.t.Context(), name); string(got) != name {
				s.t.Errorf("confirmed file %s/%s has %q: %v", path, name, got, err)
			}
		}
		return longest
	}
}

func summary(all []time.Duration) string {
	slices.Sort(all)
	return fmt.Sprintf("median %.2f s, longest %.2f s of %d", all[len(all)/2].Seconds(), all[len(all)-1].Seconds(), len(all))
}

func TestPromotionsUnderAWriter(t *testing.T) {
	s := served(t, "embedded")
	var pauses []time.Duration
	for i := range *promotions {
		end := s.writer(address, "/web", 10*time.Millisecond)
		s.promote("web", hosts[(i+1)%2])
		pauses = append(pauses, end())
	}
	t.Log("without an answer:", summary(pauses))
}

func TestManyAddressesLeaveAHost(t *testing.T) {
	s := newSite(t, "embedded")
	shares := s.manyShares(true)
	began := time.Now()
	s.killAll("agent1")
	s.sh("", "ip link set agent1-% nomaster")
	s.says("host show agent1", "state +down")
	s.tarn("host failover agent1 --max-loss 1h --reason test --yes")
	for _, at := range shares {
		s.eventually(func() error {
			return s.writeWithin(5*time.Second, at.GetAddress(), at.GetPath(), fmt.Sprint(time.Now().UnixNano()))
		})
	}
	t.Logf("%d addresses are served again after %.1f s; lease.wait is 15 s", len(shares), time.Since(began).Seconds())
}

func TestManyClientsOfADrainedHost(t *testing.T) {
	s := newSite(t, "embedded")
	var ends []func() time.Duration
	for _, at := range s.manyShares(false) {
		ends = append(ends, s.writer(at.GetAddress(), at.GetPath(), 500*time.Millisecond))
	}
	s.tarn("host drain agent1 --reason test --wait")
	var pauses []time.Duration
	for _, end := range ends {
		pauses = append(pauses, end())
	}
	t.Log("without an answer:", summary(pauses))
}

func (s *site) manyShares(replicated bool) (all []*tarnv1.ServiceAddress) {
	s.tarn("quota set default --shares=-1 --gigabytes=-1 --share-replicas=-1 --replica-gigabytes=-1")
	steps := []string{"share create s%d --size 1 --type gold --zone az1 --address-pool front --wait", "access allow s%d 0.0.0.0/0 --wait"}
	if replicated {
		steps = append(steps, "replica create s%d --zone az2 --wait")
	}
	var making errgroup.Group
	making.SetLimit(16)
	for i := range *many {
		making.Go(func() error {
			for _, step := range steps {
				if out, code := s.run(fmt.Sprintf(step, i)); code != 0 {
					return errors.New(out)
				}
			}
			return nil
		})
	}
	s.must(making.Wait())
	list, err := s.api.Shares.ListShares(s.t.Context(), &tarnv1.ListSharesRequest{})
	s.must(err)
	for _, share := range list.GetShares() {
		all = append(all, share.GetServiceAddress())
	}
	return all
}
