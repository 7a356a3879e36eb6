package replicate

import (
	"context"
	"fmt"
	"os"
	"strconv"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	tarnv1 "tarn/proto/tarn/v1"
	"tarn/zfs/zfstest/realzfs"
)

// On real disks a transaction group takes 50 to 500 ms, so their number decides. These figures need the kernel's ZFS.

// slowDown delays each write to both pools by 10 ms, 16 at once.
func (r *rig) slowDown() {
	r.b.Cleanup(func() { _ = shell(context.Background(), "zinject -c all") })
	for _, h := range []*rigHost{r.a, r.z} {
		bench(r.b, shell(r.b.Context(), fmt.Sprintf("zinject -d $(zpool list -HvP %s | awk 'NR == 2 { print $1 }') -D 10:16 -T write %[1]s", h.pool)))
	}
}

// written returns the numbers of the pool's recent transaction groups that wrote to a disk.
func (h *rigHost) written(b testing.TB) (txgs []int) {
	const txg, writes = 0, 7 // columns
	text, err := os.ReadFile("/proc/spl/kstat/zfs/" + h.pool + "/txgs")
	bench(b, err)
	for line := range strings.Lines(string(text)) {
		f := strings.Fields(line)
		if n, err := strconv.Atoi(f[txg]); err == nil && len(f) > writes && f[writes] != "0" {
			txgs = append(txgs, n)
		}
	}
	return txgs
}

// txgsOf counts the transaction groups that source and target write while do runs.
func (r *rig) txgsOf(do func()) (source, target float64) {
	bench(r.b, os.WriteFile("/sys/module/zfs/parameters/zfs_txg_history", []byte("100000"), 0))
	a, z := len(r.a.written(r.b)), len(r.z.written(r.b))
	do()
	return float64(len(r.a.written(r.b)) - a), float64(len(r.z.written(r.b)) - z)
}

// settle waits until the pools have written all that earlier work has left.
func (r *rig) settle() { bench(r.b, shell(r.b.Context(), "zpool sync; zpool sync")) }

// BenchmarkZFSSlowRound is BenchmarkZFSRound with 30 shares on slow disks. txgs are those of the target.
func BenchmarkZFSSlowRound(b *testing.B) {
	needKernel(b)
	const shares = 30
	var count spawns
	r := newRig(b, count.onPools, shares)
	floor := r.plain("floor", shares)
	r.pipes(floor, 0)
	peers := r.peers(shares)
	r.run(time.Hour)
	r.await(nil)
	r.slowDown()
	took, txgs, n := map[string][]time.Duration{}, 0.0, 0
	for b.Loop() {
		n++
		r.fill(floor.datasets)
		took["floor"] = append(took["floor"], timed(func() { r.pipes(floor, n) }))
		floor.check(b)
		r.fill(r.shares())
		r.settle()
		before := r.heads()
		count.reset()
		source, target := r.txgsOf(func() { took["tarn"] = append(took["tarn"], timed(func() { r.round(before) })) })
		txgs += target
		b.Logf("%v; transaction groups: %v and %v; processes: %v", took["tarn"][n-1], source, target, count.reset())
		for _, p := range peers {
			r.fill(p.datasets)
			took[p.name] = append(took[p.name], timed(func() { p.round(b) }))
			p.check(b)
		}
	}
	for name, list := range took {
		b.ReportMetric(median(list).Seconds()*1000, name+"-ms")
		b.ReportMetric(median(list).Seconds()/median(took["floor"]).Seconds(), name+"-x-floor")
	}
	b.ReportMetric(txgs/float64(n), "txgs")
	b.ReportMetric(0, "ns/op")
}

// BenchmarkZFSSlowRetention counts the transaction groups of a minute's retention for ten shares on slow disks.
func BenchmarkZFSSlowRetention(b *testing.B) {
	needKernel(b)
	var count spawns
	r := newRig(b, count.onPools, 10)
	r.run(time.Hour)
	r.await(nil)
	rounds := func(n int) {
		for range n {
			r.fill(r.shares())
			r.round(r.heads())
		}
	}
	rounds(16)
	r.slowDown()
	var source, target, n float64
	for b.Loop() {
		<-time.After(maintainEvery)
		rounds(2)
		r.settle()
		count.reset()
		a, z := r.txgsOf(func() { <-time.After(maintainEvery) })
		source, target, n = source+a, target+z, n+1
		b.Logf("transaction groups: %v and %v; processes: %v", a, z, count.reset())
	}
	b.ReportMetric(source/n, "source-txgs")
	b.ReportMetric(target/n, "target-txgs")
	b.ReportMetric(0, "ns/op")
}

// BenchmarkZFSSlowPromotion is a planned promotion on slow disks, from the order to stop until the new owner
// accepts writes. txgs are those of both hosts in that time.
func BenchmarkZFSSlowPromotion(b *testing.B) { slowPromotion(b) }

// BenchmarkZFSSlowPromotionEncrypted does the same between pools that are encrypted at their tops.
func BenchmarkZFSSlowPromotionEncrypted(b *testing.B) {
	key := b.TempDir() + "/key"
	bench(b, os.WriteFile(key, []byte(strings.Repeat("k", 32)), 0o600))
	slowPromotion(b, "-O", "encryption=on", "-O", "keyformat=raw", "-O", "keylocation=file://"+key)
}

func slowPromotion(b *testing.B, poolOptions ...string) {
	needKernel(b)
	count := spawns{poolOptions: poolOptions}
	var took []time.Duration
	var txgs float64
	for b.Loop() {
		r := newRig(b, count.onPools, 1)
		r.run(time.Hour)
		r.await(nil)
		r.slowDown()
		r.fill(r.shares())
		r.round(r.heads())
		r.settle()
		count.reset()
		var old, next float64
		took = append(took, timed(func() { old, next = r.txgsOf(func() { r.activate(r.demote()) }) }))
		txgs += old + next
		b.Logf("transaction groups: %v and %v; processes: %v", old, next, count.reset())
		bench(b, shell(b.Context(), "zinject -c all"))
	}
	b.ReportMetric(median(took).Seconds()*1000, "tarn-ms")
	b.ReportMetric(txgs/float64(len(took)), "txgs")
	b.ReportMetric(0, "ns/op")
}

// reassign changes the assignment of the first share on a host, and returns its worker.
func (r *rig) reassign(h *rigHost, change func(*tarnv1.Assignment)) *Worker {
	id := r.replica[0][0]
	if h == r.z {
		id = r.replica[0][1]
	}
	h.assigned[id] = proto.CloneOf(h.assigned[id])
	change(h.assigned[id])
	h.workers[id].Assign(h.assigned[id])
	return h.workers[id]
}

// demote stops the owner of the first share, and returns its final snapshot.
func (r *rig) demote() (final uint64) {
	r.reassign(r.z, func(a *tarnv1.Assignment) { a.OpId = "op" })
	old := r.reassign(r.a, func(a *tarnv1.Assignment) { a.Role, a.OpId = tarnv1.Role_ROLE_FENCED, "op" })
	r.until(func() bool { final = old.Report().GetDemoteAck().GetHeadGuid(); return final != 0 })
	return final
}

// activate lets the copy of the first share receive the final snapshot, and makes it the owner.
func (r *rig) activate(final uint64) {
	next := r.reassign(r.z, func(a *tarnv1.Assignment) { a.FinalGuid = final })
	r.until(func() bool { return next.Report().GetHeadGuid() == final && next.Report().GetReady() })
	r.z.lease.set(2)
	r.reassign(r.z, func(a *tarnv1.Assignment) {
		a.Role, a.Epoch, a.Source, a.FinalGuid, a.OpId = tarnv1.Role_ROLE_ACTIVE, 2, nil, 0, ""
		a.Peers = []*tarnv1.Peer{{ReplicaId: r.replica[0][0], HostId: r.a.id}}
	})
	r.until(func() bool { return next.Report().GetWritable() })
}

// Disks can sleep while no share is written: rounds and retention then write nothing.
func TestIdlePoolsAreNotWritten(t *testing.T) {
	needKernel(t)
	var count spawns
	r := newRig(t, count.onPools, 2)
	r.run(15 * time.Second)
	r.await(nil)
	r.fill(r.shares())
	r.round(r.heads())
	<-time.After(2 * maintainEvery) // retention moves its holds once
	r.settle()
	count.reset()
	source, target := r.txgsOf(func() { <-time.After(2 * maintainEvery) })
	if ran := count.reset(); source+target > 0 || ran["zpool sync"] == 0 || ran["list"]+ran["get"] > 8 {
		t.Errorf("%v transaction groups on the source and %v on the target, by the commands %v", source, target, ran)
	}
}

func needKernel(t testing.TB) {
	if !realzfs.Kernel() {
		t.Skip("zfs-fuse does not count transaction groups: make suite-kernel-idle and make bench-zfs run this on the kernel's ZFS")
	}
}
