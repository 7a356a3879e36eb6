package gluster

import (
	"context"
	"errors"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/google/uuid"

	"tarn/agent/mirror"
	"tarn/internal/testenv"
	tarnv1 "tarn/proto/tarn/v1"
)

func TestGrowReplaceAndShrinkUnderAWriter(t *testing.T) {
	c := newCluster(t, 4)
	a, b, old, next := c.hosts[0], c.hosts[1], c.hosts[2], c.hosts[3]
	c.change(1, a.as(complete))
	c.serving()
	dir := a.lookup("")
	for _, name := range []string{"x", "y"} {
		var err error
		dir, err = a.client().mkdir(c.ctx, dir, name)
		c.must(err)
	}
	deep, log := a.create("x/y/deep", "deep"), a.create("log", "")
	head := a.pid("own-ganesha.nfsd")
	stop := c.keepWriting(a.client(), log)

	c.change(1, a.as(complete), b.as(marking), old.as(marking))
	if _, err := b.engine.Connect(c.ctx, b.mount, mirror.ForClients); err == nil || !b.report.Ready || b.pid("brick-glusterfsd") != 0 || !a.lags(b) || !a.lags(old) {
		t.Fatalf("while marking: Connect returns %v, and the reports are %v and %v", err, a.report, b.report)
	}
	c.change(1, a.as(complete), b.as(filling), old.as(filling))
	c.healed()
	b.stores("x/y/deep", "deep")
	c.change(2, a.as(complete), b.as(filling), old.as(filling))
	c.change(2, a.as(complete), b.as(complete), old.as(complete))
	c.serving()
	old.reads("x/y/deep", deep, "deep")

	c.change(2, a.as(complete), b.as(complete), next.as(marking))
	c.must(old.engine.Remove(c.ctx, old.mount))
	c.change(2, a.as(complete), b.as(complete), next.as(filling))
	c.healed()
	next.stores("x/y/deep", "deep")
	old.stores("x/y/deep", "deep")
	c.change(2, a.as(complete), b.as(complete), next.as(complete))

	c.change(2, a.as(complete), b.as(leaving), next.as(leaving))
	c.change(1, a.as(complete), b.as(leaving), next.as(leaving))
	c.change(1, a.as(complete))
	long := strings.Repeat("0123456789", 50_000)
	c.must(a.client().write(c.ctx, a.create("long", ""), 0, long))
	a.stores("long", long)
	_, err := a.client().call(c.ctx, putHandle(a.lookup("")), appendOpaque(words(28), "long")) // REMOVE
	c.must(err)
	a.stores("log", stop())
	if a.pid("own-ganesha.nfsd") != head {
		t.Error("the head was restarted")
	}
}

func TestUnhealedBricksFormNoQuorum(t *testing.T) {
	c := newCluster(t, 3)
	a, b, z := c.hosts[0], c.hosts[1], c.hosts[2]
	c.change(1, a.as(complete))
	c.serving()
	file := a.create("file", "data")
	c.change(1, a.as(complete), b.as(marking), z.as(marking))
	// Without its brick, a can neither heal the others nor serve from them.
	c.must(os.Rename(a.mount+"/brick", a.mount+"/away"))
	a.signal("brick-glusterfsd", syscall.SIGKILL)
	c.want.Mirror = &tarnv1.Mirror{Revision: 3, Quorum: 2, Slots: []*tarnv1.MirrorSlot{a.as(complete), b.as(filling), z.as(filling)}}
	c.until("a missing brick", func() bool {
		r := a.replica()
		return a.report.Error.GetCode() == tarnv1.ReplicaErrorCode_REPLICA_ERROR_CODE_DATASET_MISSING &&
			r.holds(func() bool { return r.reached(1) && r.reached(2) && len(r.heads()) == 0 })
	})
	if a.report.Error.Retrying || a.report.Ready || a.report.Mirror.HasQuorum || b.report.Mirror.HasQuorum {
		t.Errorf("the reports are %v and %v", a.report, b.report)
	}
	c.must(os.Rename(a.mount+"/away", a.mount+"/brick"))
	c.healed() // a lookup needs the file on a quorum, so the leader raises the quorum only after this
	a.reads("file", file, "data")
	z.stores("file", "data")
}

func TestClientsWaitForAQuorumAndReadNothingOld(t *testing.T) {
	c, a, b, z := three(t)
	file, log := a.create("file", "one"), a.create("log", "")
	z.reads("file", file, "one")
	stop := c.keepWriting(z.client(), log)
	c.cut(z, a, b)
	c.must(a.client().write(c.ctx, file, 0, "two"))
	c.until("no quorum", func() bool {
		return a.lags(z) && z.report.Error.GetCode() == tarnv1.ReplicaErrorCode_REPLICA_ERROR_CODE_SOURCE_UNREACHABLE
	})
	if z.report.Writable || z.report.Mirror.HasQuorum || len(z.report.Exports) != 1 {
		t.Errorf("without a quorum the report is %v", z.report)
	}

	// Nothing heals while a host that has the file cannot reach z.
	c.mend()
	c.cut(z, a)
	c.cutFrom(b, z)
	z.waitsForTheThird()
	c.mend()
	z.reads("file", file, "two")
	written := stop()
	c.healed()
	for _, h := range c.hosts {
		h.stores("log", written)
		h.stores("file", "two")
	}
}

func TestWritesPastABrickAreReadEverywhere(t *testing.T) {
	c, a, b, z := three(t)
	files := map[string]string{"one way": a.create("first", "old"), "both ways": a.create("second", "old")}
	c.healed()
	for _, h := range c.hosts[1:] {
		h.reads("first", files["one way"], "old")
		h.reads("second", files["both ways"], "old")
	}
	// z notices nothing, as when its brick is full. Stopped healers leave it behind.
	b.signal("healer-glusterfs", syscall.SIGSTOP)
	z.signal("healer-glusterfs", syscall.SIGSTOP)
	c.cutFrom(a, z)
	c.until("a cut", func() bool {
		r := a.replica()
		return r.holds(func() bool { return r.clients[partOwn].links[2] == nil })
	})
	c.must(a.client().write(c.ctx, files["one way"], 0, "new"))
	reader := z.client()
	c.until("the message of b's brick", func() bool { got, _ := reader.read(c.ctx, files["one way"]); return got == "new" })
	b.reads("first", files["one way"], "new")

	c.cut(a, z)
	c.until("both cuts", func() bool { return !z.report.Writable })
	z.waitsForTheThird()
	c.must(a.client().write(c.ctx, files["both ways"], 0, "new"))
	b.reads("second", files["both ways"], "new")
	b.reads("third", a.create("third", "new"), "new")
	z.stores("first", "old")
	z.stores("second", "old")
}

func TestBarrierAndHungBrick(t *testing.T) {
	c, a, b, z := three(t)
	file := a.create("file", "")
	c.want.Mirror.SnapshotId = uuid.NewString()
	raised := time.Now()
	c.all("barrier", func(h *host) bool { return h.report.Mirror.Barrier == c.want.Mirror.SnapshotId })
	client, written := a.client(), make(chan error, 1)
	go func() { written <- client.write(c.ctx, file, 0, "held") }()
	select {
	case err := <-written:
		if time.Since(raised) < 9*time.Second { // else the barrier may have timed out
			t.Fatalf("a write has passed the barrier: %v", err)
		}
		written <- err
	case <-time.After(time.Second):
	}
	c.want.Mirror.SnapshotId = ""
	c.all("no barrier", func(h *host) bool { return h.report.Mirror.Barrier == "" })
	c.must(<-written)

	b.signal("brick-glusterfsd", syscall.SIGSTOP)
	stopped := time.Now()
	c.must(client.write(c.ctx, file, 0, "late"))
	t.Logf("a hung brick has delayed a write by %s", time.Since(stopped))
	c.until("a backlog", func() bool { return a.lags(b) && !b.report.Mirror.BrickRunning })
	b.signal("brick-glusterfsd", syscall.SIGKILL)
	c.healed()
	c.connected()
	b.stores("file", "late")

	// The head has opened the file again on b's new brick, and now needs that one.
	c.cutFrom(a, z)
	c.must(client.write(c.ctx, file, 0, "last"))
	b.stores("file", "last")
}

// The write begins while the head has all bricks, and waits for its lock on the one that is then lost.
func TestWriteThatWaitedForALostBrickIsRecordedAtOnce(t *testing.T) {
	c, a, b, _ := three(t)
	file := a.create("file", "old")
	c.healed()
	r := a.replica()
	c.until("eager locks", func() bool { return r.holds(func() bool { return r.clients[partOwn].eager }) })
	b.signal("brick-glusterfsd", syscall.SIGSTOP)
	defer b.signal("brick-glusterfsd", syscall.SIGKILL)
	c.must(a.client().write(c.ctx, file, 0, "new"))
	acknowledged := time.Now()
	c.until("the record", func() bool { missed, _ := r.pending(r.brick()+"/file", 1); return missed[0] > 0 })
	testenv.Within(t, acknowledged, time.Second/2)
}

func TestRootRulesRestartAndClone(t *testing.T) {
	c := newCluster(t, 4)
	a, clone := c.hosts[0], c.hosts[1]
	c.want.Root = &tarnv1.RootDirectory{Revision: 1, Uid: 1000, Gid: 1000, Mode: 0o2750}
	c.change(1, a.as(complete))
	c.serving()
	root, user := a.lookup(""), a.client()
	mkdirAs := func(uid uint32, name string) error {
		user.uid = uid
		_, err := user.mkdir(c.ctx, root, name)
		return err
	}
	c.must(mkdirAs(1000, "first"))
	if err := mkdirAs(2000, "second"); !errors.Is(err, nfsAccess) || a.report.AppliedRootRevision != 1 {
		t.Errorf("another user gets %v, and the report is %v", err, a.report)
	}
	c.want.Root = &tarnv1.RootDirectory{Revision: 2, Uid: 2000, Gid: 2000, Mode: 0o755}
	c.until("a new owner", func() bool { return a.report.AppliedRootRevision == 2 })
	c.must(mkdirAs(2000, "second"))

	file, head, port := a.create("first/file", "data"), a.pid("own-ganesha.nfsd"), a.port()
	c.want.Exports.Revision, c.want.Exports.Rules[0].AccessLevel = 2, tarnv1.AccessLevel_ACCESS_LEVEL_RO
	c.until("new rules", func() bool { return a.report.AppliedAccessRevision == 2 })
	if err := a.client().write(c.ctx, file, 0, "lost"); err == nil || a.pid("own-ganesha.nfsd") != head {
		t.Errorf("a read-only client gets %v, or the head was restarted", err)
	}

	a.stop()
	c.must(os.Chmod(a.mount+"/brick", 0o777))
	c.must(exec.Command("cp", "-a", a.mount+"/.", clone.mount).Run())
	a.start()
	c.serving()
	a.reads("first/file", file, "data")
	if info, err := os.Stat(a.mount + "/brick"); err != nil || info.Mode().Perm() != 0o777 || a.port() != port {
		t.Errorf("after a restart the root is %v, %v, and the port %d, not %d", info, err, a.port(), port)
	}
	c.want.Suspended = true
	c.until("suspended", func() bool { return syscall.Kill(a.pid("own-ganesha.nfsd"), 0) != nil })
	c.must(a.engine.Remove(c.ctx, a.mount))

	c.want.ShareId, c.want.Suspended, c.want.Root = uuid.NewString(), false, nil
	b, z := c.hosts[2], c.hosts[3]
	c.change(1, clone.as(complete), b.as(marking), z.as(marking))
	c.change(1, clone.as(complete), b.as(filling), z.as(filling))
	c.healed()
	z.stores("first/file", "data")
	clone.reads("first/file", clone.lookup("first/file"), "data")
}

func TestServiceAddress(t *testing.T) {
	c, a, b, z := three(t)
	file := a.create("file", "one")
	own := func(h *host) {
		h.service = &tarnv1.Endpoint{Id: h.id, Address: "192.0.2.10/24", Tag: "lan", Path: "/web"}
		h.leaseEnd = clock() + time.Hour
		c.serving()
	}
	isDown := func() bool {
		ctx, cancel := context.WithTimeout(c.ctx, 200*time.Millisecond)
		defer cancel()
		_, err := (&nfsClient{address: "192.0.2.10:2049"}).read(ctx, file)
		return err != nil
	}
	own(a)
	if first := a.report.Exports[0]; first.Path != "192.0.2.10:/web" || !first.Preferred || a.report.Exports[1].Preferred {
		t.Errorf("the locations are %v", a.report.Exports)
	}
	client := &nfsClient{address: "192.0.2.10:2049"}
	defer client.close()
	if handle, err := client.lookup(c.ctx, "web/file"); handle != file || err != nil {
		t.Fatalf("the handle at the service address is %x, %v, want %x", handle, err, file)
	}
	a.leaseEnd = 0 // a gap in the lease
	c.change(2, c.want.Mirror.Slots...)
	c.must(client.write(c.ctx, file, 0, "two"))

	a.leaseEnd = clock() + time.Second
	c.until("the end of the lease", func() bool { return !a.report.Writable && isDown() })
	own(a)
	head := a.pid("service-ganesha.nfsd")
	c.must(Sever(c.ctx, a.data, "pool/tarn/"+a.id))
	c.until("a new head", func() bool { return a.pid("service-ganesha.nfsd") != head && a.report.Writable })

	silent, err := (&net.Dialer{KeepAlive: -1}).Dial("tcp", "192.0.2.10:2049")
	c.must(err)
	defer silent.Close()
	c.until("the list of clients", func() bool { return slices.Contains(a.report.Mirror.Clients, silent.LocalAddr().String()) })
	c.want.Exports.FormerClients = a.report.Mirror.Clients

	c.cut(a, b, z)
	c.until("no quorum", func() bool { return !a.report.Writable && isDown() })
	a.service = nil
	c.change(2, c.want.Mirror.Slots...)
	c.mend()
	own(b)
	c.must(silent.SetDeadline(time.Now().Add(time.Minute)))
	if _, err := silent.Read(make([]byte, 1)); !errors.Is(err, syscall.ECONNRESET) {
		t.Errorf("a client of the former owner: %v", err)
	}
	client.close()
	c.must(client.write(c.ctx, file, 0, "new"))
	z.reads("file", file, "new")
}

func TestUnusableDatasets(t *testing.T) {
	c := newCluster(t, 2)
	plain, linked := c.hosts[0], c.hosts[1]
	c.must(syscall.Mount("ramfs", plain.mount, "ramfs", 0, ""))
	t.Cleanup(func() { _ = syscall.Unmount(plain.mount, syscall.MNT_DETACH) })
	elsewhere := t.TempDir()
	c.must(os.Symlink(elsewhere, filepath.Join(linked.mount, "brick")))
	c.want.Mirror = &tarnv1.Mirror{Revision: 1, Quorum: 1, Slots: []*tarnv1.MirrorSlot{plain.as(complete), linked.as(marking), {}}}
	c.all("errors", func(h *host) bool { return h.report.Error != nil && !h.report.Ready })
	if e := plain.report.Error; e.Code != tarnv1.ReplicaErrorCode_REPLICA_ERROR_CODE_UNSUPPORTED || !strings.Contains(e.Message, "extended attributes") {
		t.Errorf("without attributes: %v", e)
	}
	if e := linked.report.Error; !strings.Contains(e.Message, "symbolic link") {
		t.Errorf("with a link: %v", e)
	}
	for _, dir := range []string{plain.mount, elsewhere} {
		if left, err := os.ReadDir(dir); len(left) > 0 || err != nil {
			t.Errorf("%s has %v, %v", dir, left, err)
		}
	}
}

func TestRootOfThreeBricks(t *testing.T) {
	c, a, b, z := three(t)
	c.want.Root = &tarnv1.RootDirectory{Revision: 7, Uid: 2000, Gid: 2000, Mode: 0o750}
	b.notOwner, z.notOwner = true, true
	c.until("a new owner", func() bool { return a.report.AppliedRootRevision == 7 })
	for _, h := range []*host{a, b, z} {
		if info, err := os.Stat(h.mount + "/brick"); err != nil || info.Mode().Perm() != 0o750 || info.Sys().(*syscall.Stat_t).Uid != 2000 {
			t.Errorf("the root of %s is %v, %v", h.mount, info, err)
		}
	}
}
