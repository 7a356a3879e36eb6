package deadman

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os/exec"
	"strconv"
	"strings"
	"sync"
	"time"

	"tarn/agent/deadman/wire"
)

// filterPatience is the timeout of one run of nft. It is subtracted from the lifetime of the set's
// elements, because the run may take that long to add them.
const filterPatience = time.Second

// filterPoll is the polling interval while the filter is being installed. It is short because the
// agent is waiting.
const filterPoll = 10 * time.Millisecond

// filterUnsure is how long a new dead-man keeps reinstalling its filter. Until then an nft started by
// its predecessor may still be running, and could remove the filter or shorten its timeouts.
const filterUnsure = 2*filterPatience + deadlinePoll

// filter is a Backstop that admits clients through an nftables set whose elements expire in the
// kernel. Each renewal adds the elements again with the remaining time of the leases. They expire even
// if every process of the host is stopped or dead, which also blocks established connections. While
// nothing is armed the filter is removed, because no lease needs guarding.
type filter struct {
	config wire.FilterConfig
	logger *slog.Logger
	run    func(text string) error
	unsure time.Duration // filterUnsure

	setting sync.WaitGroup
	mu      sync.Mutex
	running bool
	have    filterState
	since   time.Duration // start of the nft run that applied have
	sure    time.Duration // from then on no predecessor's nft can be running; 0 before the first Guard
	err     error
}

// filterState is a desired or applied state of the filter: if armed, it admits clients until the given
// time, and otherwise without limit.
type filterState struct {
	known, armed bool
	until        time.Duration
}

func newFilter(config wire.FilterConfig, logger *slog.Logger) *filter {
	f := &filter{config: config, logger: logger, unsure: filterUnsure}
	f.run = f.nft
	return f
}

// Guard implements Backstop.
func (f *filter) Guard(_, _, last time.Duration, armed bool) (time.Duration, error) {
	want := filterState{known: true, armed: armed}
	if armed {
		want.until = last
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.sure == 0 {
		f.sure = wire.BootTime() + f.unsure
	}
	if !f.running && f.have == want && f.err == nil && f.since >= f.sure {
		return 0, nil
	}
	if !f.running {
		f.running = true
		if !armed && f.have.armed {
			f.have = filterState{} // the filter may be removed at any moment from now on
		}
		f.setting.Go(func() { f.set(want) })
	}
	if f.err == nil && armed && !f.have.armed {
		return filterPoll, fmt.Errorf("packet filter %w", errNotYet) // the ports are still unfiltered
	}
	return deadlinePoll, f.err
}

// Lead implements Backstop. The filter needs no lead time.
func (f *filter) Lead() time.Duration { return 0 }

// Leave implements Backstop. It waits for a running nft, which would have no timeout if it outlived
// the dead-man. If clean is true it then removes the filter, unless that is already done: a second
// removal could hit the filter of a successor. Otherwise the set's elements expire.
func (f *filter) Leave(clean bool) {
	f.setting.Wait()
	if !clean {
		return
	}
	f.mu.Lock()
	open := f.have.known && !f.have.armed && f.err == nil
	f.mu.Unlock()
	if open {
		return
	}
	if err := f.run(f.open()); err != nil {
		f.logger.Error("packet filter was not taken away", "err", err)
	}
}

func (f *filter) set(want filterState) {
	text := f.open()
	if want.armed {
		left := want.until - wire.BootTime()
		text = f.close(left-filterPatience, time.Now().Add(left))
	}
	began := wire.BootTime()
	err := f.run(text)
	if took := wire.BootTime() - began; want.armed && err == nil && took > filterPatience {
		// nft was delayed, so it may have admitted clients beyond the end of the lease.
		err = errors.Join(fmt.Errorf("nft took %s", took), f.run(f.close(0, time.Now())))
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	f.running, f.err = false, err
	if err == nil {
		f.have, f.since = want, began
	}
}

func (f *filter) ports() string {
	ports := make([]string, len(f.config.Ports))
	for i, p := range f.config.Ports {
		ports[i] = strconv.Itoa(p)
	}
	return strings.Join(ports, ", ")
}

// table returns the name of this agent's nftables table. Agents on one machine have different ports,
// and therefore different tables.
func (f *filter) table() string { return "tarn_" + strconv.Itoa(f.config.Ports[0]) }

func (f *filter) open() string {
	return fmt.Sprintf("add table inet %s\ndelete table inet %[1]s\n", f.table())
}

// close returns an nft script, applied as one transaction, that admits packets to the ports for the
// duration left and drops them afterwards. Adding an existing element does not update its timeout, so
// the script deletes each element first; and since deleting a missing element fails, it adds it before
// that.
//
// The set's timeouts do not advance during suspend, and a process that was stopped before it ran nft
// applies outdated ones. So the script also drops all packets after end, by the kernel's wall clock,
// in whole seconds. Safety does not depend on that clock: if it is ahead, the ports close early until
// the next renewal, and if it is behind, the set's timeouts still apply.
func (f *filter) close(left time.Duration, end time.Time) string {
	t, ports := f.table(), f.ports()
	var b strings.Builder
	fmt.Fprintf(&b, "add table inet %s\n", t)
	fmt.Fprintf(&b, "add set inet %s lease { type inet_service; flags timeout; }\n", t)
	fmt.Fprintf(&b, "add chain inet %s input { type filter hook input priority -5; policy accept; }\n", t)
	fmt.Fprintf(&b, "flush chain inet %s input\n", t)
	fmt.Fprintf(&b, "add rule inet %s input meta l4proto { tcp, udp } th dport { %s } meta time >= %d drop\n", t, ports, end.Unix())
	fmt.Fprintf(&b, "add rule inet %s input meta l4proto { tcp, udp } th dport @lease accept\n", t)
	fmt.Fprintf(&b, "add rule inet %s input meta l4proto { tcp, udp } th dport { %s } drop\n", t, ports)
	fmt.Fprintf(&b, "add element inet %s lease { %s }\n", t, ports)
	fmt.Fprintf(&b, "delete element inet %s lease { %s }\n", t, ports)
	if left >= time.Millisecond {
		for _, p := range f.config.Ports {
			fmt.Fprintf(&b, "add element inet %s lease { %d timeout %dms }\n", t, p, left.Milliseconds())
		}
	}
	return b.String()
}

func (f *filter) nft(text string) error {
	ctx, cancel := context.WithTimeout(context.Background(), filterPatience)
	defer cancel()
	cmd := exec.CommandContext(ctx, f.config.Nft[0], append(append([]string{}, f.config.Nft[1:]...), "-f", "-")...)
	cmd.Stdin, cmd.Env, cmd.WaitDelay = strings.NewReader(text), []string{"LC_ALL=C"}, filterPatience
	out, err := cmd.CombinedOutput()
	if err != nil {
		said, _, _ := bytes.Cut(bytes.TrimSpace(out), []byte("\n"))
		return fmt.Errorf("packet filter: %w: %s", err, said)
	}
	return nil
}
