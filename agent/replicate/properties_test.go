package replicate

import (
	"context"
	"errors"
	"maps"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"tarn/agent/properties"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/zfs"
	"tarn/zfs/memzfs"
)

// set changes properties as an administrator does, and lets the worker see a listing of the pool.
func (h *testHost) set(props map[string]string) {
	h.c.t.Helper()
	h.c.must(h.fs.Set(h.c.t.Context(), h.dataset(), props))
	h.list()
}

func (h *testHost) list() {
	h.c.t.Helper()
	begun := time.Now()
	all, err := h.fs.AllProperties(h.c.t.Context(), h.pool, true)
	h.c.must(err)
	h.worker.SeeProperties(all[h.dataset()], all[h.root()], begun)
}

// has reports whether the dataset has these values; "" stands for a property that it lacks.
func (h *testHost) has(want map[string]string) func() bool {
	return func() bool {
		own, err := allProperties(h.c.t.Context(), h.fs, h.dataset())
		return err == nil && !slices.ContainsFunc(slices.Collect(maps.Keys(want)), func(name string) bool { return own[name].Value != want[name] })
	}
}

func TestPropertiesTravel(t *testing.T)      { plainly(t, propertiesTravel) }
func TestPropertiesTravelOnZFS(t *testing.T) { onReal(t, propertiesTravel) }

func propertiesTravel(t *testing.T, on maker) {
	c := newClusterOn(t, on, 2)
	a, b := c.hosts[0], c.hosts[1]
	a.lease.set(1)
	a.assign(a.active(1))
	a.start()
	c.until("active is writable", func() bool { return a.report().GetWritable() })
	a.set(a.administered())
	a.set(map[string]string{"com.sun:auto-snapshot": "true", "org.openzfs.systemd:requires": "other.service"})
	b.assign(b.secondary(1, a))
	b.start()
	c.until("the copy is exported", func() bool { _, exported := b.exported(); return exported })
	if !b.has(a.administered())() || !b.has(map[string]string{"com.sun:auto-snapshot": "", "org.openzfs.systemd:requires": ""})() {
		t.Error("the first stream did not bring the share's properties, or brought those that steer tools")
	}

	b.set(map[string]string{"com.example:rack": "7"})
	c.must(a.fs.Inherit(t.Context(), a.dataset(), "com.example:owner"))
	a.set(map[string]string{zfs.PropATime: "on"})
	c.until("changes arrive without a write", b.has(map[string]string{zfs.PropATime: "on", "com.example:owner": "", "com.example:rack": "7"}))
	b.set(map[string]string{zfs.PropATime: "off"})
	c.until("a change on the copy is undone", func() bool {
		b.list() // as the agent does twice a minute
		return b.has(map[string]string{zfs.PropATime: "on"})()
	})
}

// withoutACLs is a host that cannot set acltype until it is mended.
type withoutACLs struct {
	*memzfs.Host
	mended atomic.Bool
}

func (h *withoutACLs) Set(ctx context.Context, name string, props map[string]string) error {
	if _, asked := props[zfs.PropACLType]; asked && !h.mended.Load() {
		return errors.Join(zfs.ErrUnsupported, errors.New("no ACLs here"))
	}
	return h.Host.Set(ctx, name, props)
}

// A copy that would let the wrong people in is not exported, and says why: also after a restart while
// its source is away.
func TestCopyWithOtherACLsIsNotExported(t *testing.T) {
	lacking := &withoutACLs{Host: memzfs.New(2, testPool)}
	c, a, b := pairOn(t, func(t *testing.T, i int) testStorage { return []testStorage{inMemory(t, i), lacking}[i] })
	exported := func() bool { _, is := b.exported(); return is }
	c.until("the copy is exported", exported)
	withheld := func() bool {
		r := b.report()
		return !exported() && slices.Equal(r.GetDifferingProperties(), []string{zfs.PropACLType}) && strings.Contains(r.GetError().GetMessage(), "acltype")
	}
	a.set(map[string]string{zfs.PropACLType: "posix"})
	c.until("it is withheld", withheld)
	a.write("more\n")
	c.until("it still receives", func() bool { return a.equal(b) })
	a.kill()
	b.kill()
	b.start()
	c.until("it is withheld after a restart", withheld)
	lacking.mended.Store(true)
	b.kill()
	b.start()
	c.until("it is exported again", func() bool { return exported() && len(b.report().GetDifferingProperties()) == 0 })
}

func TestPromotedCopyWithOtherACLsIsNotServed(t *testing.T) {
	for name, end := range map[string]struct {
		remedy  func(*withoutACLs, *testHost)
		acltype string
	}{
		"mended": {func(lacking *withoutACLs, _ *testHost) { lacking.mended.Store(true) }, "posix"},
		"waived": {func(_ *withoutACLs, b *testHost) { b.c.must(b.fs.Inherit(t.Context(), b.dataset(), properties.Mark)) }, "off"},
	} {
		t.Run(name, func(t *testing.T) {
			plainly(t, func(t *testing.T, _ maker) {
				lacking := &withoutACLs{Host: memzfs.New(2, testPool)}
				c, a, b := pairOn(t, func(t *testing.T, i int) testStorage { return []testStorage{inMemory(t, i), lacking}[i] })
				c.until("in sync", inSync(a, b))
				a.set(map[string]string{zfs.PropACLType: "posix"})
				c.until("the copy lacks it", func() bool { return strings.Contains(b.report().GetError().GetMessage(), "cannot set") })
				a.kill()
				var lineage []*tarnv1.LineageEntry
				activate := func(epoch uint64) {
					as := b.active(epoch)
					lineage = append(lineage, &tarnv1.LineageEntry{Epoch: epoch, OwnerReplicaId: b.replica, BaseGuid: b.head()})
					as.Lineage = lineage
					b.lease.set(epoch)
					b.assign(as)
					c.until("it says how to go on", func() bool {
						r := b.report()
						return r.GetDemoteAck() == nil && strings.Contains(r.GetError().GetMessage(), "`zfs inherit -r tarn:properties "+b.dataset()+"`")
					})
				}
				activate(2)
				away := b.assignment(tarnv1.Role_ROLE_FENCED, 2)
				away.OpId, away.Lineage = "op", lineage
				b.assign(away)
				c.until("it has stopped", func() bool { return b.report().GetDemoteAck() != nil })
				activate(3) // the promotion away from it is cancelled
				told, err := b.worker.serveProperties(t.Context())
				c.must(err)
				if _, exported := b.exported(); exported || b.report().GetWritable() || told.Values[zfs.PropACLType] != "posix" {
					t.Errorf("exported: %t; its copies are told of %v; it reports %v", exported, told.Values, b.report())
				}
				end.remedy(lacking, b)
				c.until("it is served", func() bool { return b.report().GetWritable() && b.report().GetError() == nil })
				if told, err = b.worker.serveProperties(t.Context()); err != nil || told.Values[zfs.PropACLType] != end.acltype {
					t.Errorf("its copies are told of %v: %v", told.Values, err)
				}
			})
		})
	}
}

func TestPropertiesArriveDuringAStream(t *testing.T) {
	c, a, b := pair(t)
	c.until("in sync", inSync(a, b))
	b.change(func(as *tarnv1.Assignment) { as.Options = &tarnv1.ReplicationOptions{RateLimit: 1 << 10} })
	before := b.heard("bytes")
	a.write(noise(4 << 20))
	c.until("a stream of an hour runs", func() bool { return b.heard("bytes") > before })
	a.set(map[string]string{"exec": "off"})
	c.until("the copy has the change", b.has(map[string]string{"exec": "off"}))
}

func TestChangeAfterASetIsNoAlias(t *testing.T) {
	p := shareProperties{aliases: map[properties.Alias]bool{}}
	undone, kept := properties.Alias{Name: "atime", Set: "on", Shown: "off"}, properties.Alias{Name: "atime", Set: "on", Shown: "on"}
	for i, a := range []properties.Alias{undone, kept, undone, undone} {
		if p.readBack(a); p.aliases[undone] != (i == 3) {
			t.Errorf("after step %d: %v", i, p.aliases)
		}
	}
}
