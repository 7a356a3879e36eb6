package replicate

import (
	"context"
	"errors"
	"io"
	"os"
	"testing"
	"time"

	"tarn/agent/stream"
)

// BenchmarkZFSLongLine has 80 ms a round trip, with TCP's default settings and with those that tarn doctor names. It
// counts the round trips of a change of 64 KiB after a pause, and times the second half of a plain stream that is
// thrown away, since ZFS receives more slowly in the emulated machine than the line delivers.
func BenchmarkZFSLongLine(b *testing.B) {
	if os.Getenv("TARN_VM") == "" {
		b.Skip("it delays the loopback, and so runs only in the virtual machine: make bench-zfs")
	}
	const trip, mib = 80 * time.Millisecond, 256
	var count spawns
	r, large := newRig(b, count.onPools, 1), newRig(b, count.onPools, 0)
	way := large.newBulk(large.fillBulk("bulk", mib))
	r.run(time.Hour)
	r.await(nil)
	change := func() time.Duration {
		var took []time.Duration
		for range 5 {
			before := r.heads()
			r.fill(r.shares())
			<-time.After(15 * time.Second)
			took = append(took, timed(func() { r.round(before) }))
		}
		return median(took)
	}
	near := change()
	b.Cleanup(func() { _ = shell(context.Background(), "tc qdisc del dev lo root; ip link set lo mtu 65536") })
	bench(b, shell(b.Context(), "ip link set lo mtu 1500; tc qdisc add dev lo root netem delay 40ms limit 100000"))
	for b.Loop() {
		for name, set := range map[string]string{
			"default": "echo 4096 16384 4194304 >tcp_wmem; echo 4096 131072 6291456 >tcp_rmem; echo 1 >tcp_slow_start_after_idle",
			"tuned":   "echo 4096 16384 16777216 >tcp_wmem; echo 4096 131072 33554432 >tcp_rmem; echo 0 >tcp_slow_start_after_idle",
		} {
			bench(b, shell(b.Context(), "cd /proc/sys/net/ipv4; "+set))
			b.ReportMetric(float64(change()-near)/float64(trip), name+"-trips")
			b.ReportMetric(mib/2/way.secondHalf(mib<<20).Seconds(), name+"-MiB/s")
		}
	}
	b.ReportMetric(0, "ns/op")
}

// secondHalf reads a plain stream of at least size bytes, and returns the time that it took from half of them on.
func (w *bulk) secondHalf(size int64) time.Duration {
	p, err := w.plain.Pull(w.r.b.Context(), stream.Request{Source: w.source, Share: "bulk", Replica: "copy", Epoch: 1})
	bench(w.r.b, err)
	var half time.Time
	p.Moved = func(int) {
		if half.IsZero() && p.Bytes() >= size/2 {
			half = time.Now()
		}
	}
	_, err = p.WriteTo(io.Discard)
	bench(w.r.b, errors.Join(err, p.Finish()))
	return time.Since(half)
}
