package e2e

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"tarn/agent/inplace"
	"tarn/cmd/tarn/dev"
	tarnv1 "tarn/proto/tarn/v1"
)

// A zone with 35 of 100 shares dies together with the leader, and returns. Two commands bring
// everything back to where it was, and only the shares that did lose writes need a third.
func TestLostZone(t *testing.T) {
	c := start(t, dev.Options{Servers: 3, Agents: 9, Zones: 3, Pace: 2})
	c.createInZones(100, 35)
	placed := c.placement()
	c.watchEveryShare()
	ahead := c.writeInZone("az2", 4)
	dead := c.killZone("az2")
	t.Log(c.must("zone", "failover", "az2", "--yes", "--reason", "power cut"))
	c.problemsAre("the zone is the only problem", "ZONE_DOWN az2")
	t.Log(c.problems()[0].GetText())

	lost := c.sharesThatLack(ahead)
	stop := c.writeEverywhere(5)
	c.startNodes(dead)
	c.eventually(time.Minute, "the zone is back", func(ctx context.Context) error { return c.allWell(ctx, 200) })
	began := time.Now()
	t.Log(c.must("zone", "failback", "az2", "--yes"))
	t.Logf("the failback of 35 shares took %s; %d shares lost writes", time.Since(began).Round(time.Millisecond), len(lost))

	for _, w := range stop() {
		c.eventually(time.Minute, "the files of "+w.share, w.whole)
	}
	c.giveUp(lost)
	c.isAsBefore(placed)
}

func (c *cluster) isAsBefore(placed string) {
	c.t.Helper()
	c.problemsAre("no problem is left")
	if now := c.placement(); now != placed {
		c.t.Errorf("the placement has changed: %s", firstDifference(placed, now))
	}
}

// createInZones creates shares of two replicas: some in az2, and the others in az1 and az3.
func (c *cluster) createInZones(shares, inAZ2 int) {
	c.t.Helper()
	c.must("share-type", "create", "gold", "--replication-type", "readable", "--rpo", "30s", "-e", "tarn:replicas=2")
	c.raiseQuota(1000)
	c.parallel(shares, func(ctx context.Context, i int) error {
		zone := []string{"az1", "az3"}[i%2]
		if i < inAZ2 {
			zone = "az2"
		}
		share, err := c.api.Shares.CreateShare(ctx, &tarnv1.CreateShareRequest{Name: fmt.Sprintf("db%03d", i), SizeGib: 1, ShareType: "gold", AvailabilityZone: zone})
		if err == nil {
			_, err = c.api.AccessRules.AllowAccess(ctx, &tarnv1.AllowAccessRequest{ShareId: share.GetId(), AccessTo: "127.0.0.0/8"})
		}
		return err
	})
	c.eventually(3*time.Minute, "every share has its copy", func(ctx context.Context) error { return c.allWell(ctx, 2*shares) })
}

func (c *cluster) allReplicas() []*tarnv1.Replica {
	c.t.Helper()
	replicas, err := c.replicas(c.t.Context())
	if err != nil {
		c.t.Fatal(err)
	}
	return replicas
}

func isActive(r *tarnv1.Replica) bool {
	return r.GetReplicaState() == tarnv1.ReplicaState_REPLICA_STATE_ACTIVE
}

// placement has a line for each replica: its id, its pool, and whether it is active.
func (c *cluster) placement() string {
	c.t.Helper()
	var lines []string
	for _, r := range c.allReplicas() {
		lines = append(lines, fmt.Sprintln(r.GetId(), r.GetHost(), isActive(r)))
	}
	return strings.Join(slices.Sorted(slices.Values(lines)), "")
}

// writeInZone writes to n of the shares that a zone serves, and returns their diaries by share.
func (c *cluster) writeInZone(zone string, n int) map[string]*diary {
	c.t.Helper()
	diaries := map[string]*diary{}
	for _, r := range c.allReplicas() {
		if isActive(r) && r.GetAvailabilityZone() == zone && len(diaries) < n {
			diaries[r.GetShareId()] = &diary{}
			if err := diaries[r.GetShareId()].write(r.GetObserved().GetMountpoint(), 3); err != nil {
				c.t.Fatal(err)
			}
		}
	}
	return diaries
}

// killZone kills the hosts of a zone, and the leader if the others keep a majority. It returns their names.
func (c *cluster) killZone(zone string) (dead []string) {
	c.t.Helper()
	hosts, err := c.api.Hosts.ListHosts(c.t.Context(), &tarnv1.ListHostsRequest{})
	leader, leaderErr := c.leader(c.t.Context())
	if err := errors.Join(err, leaderErr); err != nil {
		c.t.Fatal(err)
	}
	for _, h := range hosts.GetHosts() {
		if h.GetAvailabilityZone() == zone {
			dead = append(dead, h.GetName())
		}
	}
	if c.followerOf(leader) != "" {
		dead = append(dead, leader)
	}
	for _, node := range dead {
		if err := c.Kill(c.t.Context(), node); err != nil {
			c.t.Fatal(err)
		}
	}
	return dead
}

func (c *cluster) startNodes(nodes []string) {
	c.t.Helper()
	for _, node := range nodes {
		if err := c.Start(node); err != nil {
			c.t.Fatal(err)
		}
	}
}

// sharesThatLack returns the shares whose active replica lacks an entry of their diary. There has to be one.
func (c *cluster) sharesThatLack(diaries map[string]*diary) (lost []string) {
	c.t.Helper()
	for _, r := range c.allReplicas() {
		if d := diaries[r.GetShareId()]; d != nil && isActive(r) {
			if now := c.replicaAt(r.GetShareId(), r.GetAvailabilityZone(), isWritable); d.whole(now.GetObserved().GetMountpoint()) != nil {
				lost = append(lost, r.GetShareId())
			}
		}
	}
	if len(lost) == 0 {
		c.t.Fatal("no share has lost a write, so the test would not tell a loss from none")
	}
	return lost
}

// writeEverywhere writes to every nth share until stop is called, which returns the writers of all shares.
func (c *cluster) writeEverywhere(nth int) (stop func() []*writer) {
	ctx, cancel := context.WithCancel(c.t.Context())
	writers, group := c.writers(), &errgroup.Group{}
	for i := 0; i < len(writers); i += nth {
		group.Go(func() error { return writers[i].run(ctx) })
	}
	return func() []*writer {
		cancel()
		if err := group.Wait(); err != nil {
			c.t.Fatal(err)
		}
		for i := 0; i < len(writers); i += nth {
			if len(writers[i].acknowledged) == 0 {
				c.t.Errorf("nothing was written to %s", writers[i].share)
			}
		}
		return writers
	}
}

func (c *cluster) problems() []*tarnv1.Problem {
	c.t.Helper()
	status, err := c.api.Operator.GetStatus(c.t.Context(), &tarnv1.GetStatusRequest{})
	if err != nil {
		c.t.Fatal(err)
	}
	return status.GetProblemDetails()
}

// problemsAre waits for exactly these problems, each given as its kind and the id of its resource. A dead control-plane
// node is not counted: the test's cluster does not say in which zone it is.
func (c *cluster) problemsAre(what string, want ...string) {
	c.t.Helper()
	c.eventually(time.Minute, what, func(context.Context) error {
		var have, texts []string
		for _, p := range c.problems() {
			if p.GetResource().GetKind() != tarnv1.ResourceKind_RESOURCE_KIND_NODE {
				id := p.GetResource().GetId()
				if p.GetKind() == tarnv1.ProblemKind_PROBLEM_KIND_DIVERGENT_COPIES {
					id = "" // it is about all of them
				}
				have = append(have, strings.TrimPrefix(p.GetKind().String(), "PROBLEM_KIND_")+" "+id)
				texts = append(texts, p.GetText())
			}
		}
		if !slices.Equal(slices.Sorted(slices.Values(have)), slices.Sorted(slices.Values(want))) {
			return fmt.Errorf("the problems are %q, want %q:\n%s", have, want, strings.Join(texts, "\n"))
		}
		return nil
	})
}

// giveUp requires that these shares, and no others, report a loss, and purges their lost writes.
func (c *cluster) giveUp(lost []string) {
	c.t.Helper()
	want := []string{"DIVERGENT_COPIES "}
	for _, id := range lost {
		want = append(want, "WRITES_LOST "+id)
	}
	c.problemsAre("only the real losses are left", want...)
	for guid := range strings.FieldsSeq(c.must("-q", "replica", "divergent", "list", "--all")) {
		c.must("replica", "divergent", "purge", guid, "--yes", "--reason", "not needed")
	}
}

// The same two commands move a tree on real pools. It had no unsent write, so no loss is left.
func TestLostZoneWithATree(t *testing.T) {
	if _, err := os.Stat("/dev/fuse"); err != nil || os.Geteuid() != 0 {
		requireAllOfRoot(t, "needs root and /dev/fuse for zfs-fuse")
	}
	path := filepath.Join(t.TempDir(), "users")
	t.Cleanup(func() { _ = inplace.Seal(path, false) }) // the agents seal the empty mountpoint
	c := start(t, dev.Options{Servers: 1, Agents: 4, Zones: 2, Storage: "zfs"})
	c.must("share-type", "create", "gold", "--replication-type", "dr", "--rpo", "10s", "-e", "tarn:replicas=2", "-e", "snapshot_support=true")
	top := strings.Fields(c.on("agent2", "zpool", "list", "-H", "-o", "name"))[0] + "/users"
	c.on("agent2", "zfs", "create", "-o", "mountpoint="+path, top)
	members := []string{"", "/ann", "/ann/mail"}
	for _, member := range members {
		if member != "" {
			c.on("agent2", "zfs", "create", top+member)
		}
		c.writeOn("agent2", path+member+"/before")
	}
	c.must("replicate", "-r", top, "--from", "agent2", "--to", "agent1", "--type", "gold")
	c.problemsAre("the tree has its copy")
	copied := c.replicaAt(c.shareID("users"), "az1", isInSync)
	placed := c.placement()

	dead := c.killZone("az2")
	t.Log(c.must("zone", "failover", "az2", "--yes", "--reason", "power cut"))
	c.problemsAre("the zone is the only problem", "ZONE_DOWN az2")
	for _, member := range members {
		c.replicaAt(c.shareID("users"+member), "az1", isWritable)
		c.writeOn(c.agentOf(copied), path+member+"/away")
	}
	c.startNodes(dead)
	c.problemsAre("the loss ends by itself")
	t.Log(c.must("zone", "failback", "az2", "--yes"))
	for _, member := range members {
		for _, file := range []string{path + member + "/before", path + member + "/away"} {
			if text := c.on("agent2", "cat", file); text != file+"\n" {
				t.Errorf("%s holds %q", file, text)
			}
		}
	}
	c.isAsBefore(placed)
	for _, member := range members { // a snapshot waits only for the copies that are in sync
		c.replicaAt(c.shareID("users"+member), "az1", isInSync)
	}
	c.loseNewDataset(top, copied)
}

// loseNewDataset loses the zone again, with a dataset that the group has never had. That loss must not end by itself.
func (c *cluster) loseNewDataset(top string, copied *tarnv1.Replica) {
	c.t.Helper()
	c.must("group", "snapshot", "users", "--name", "earlier", "--wait") // reading the files has changed their access times
	c.must("replica", "resync", copied.GetId(), "--wait")               // a round follows that snapshot, and no member is to be ahead
	dead := c.killZone("az2")
	c.must("zone", "failover", "az2", "--yes", "--reason", "power cut")
	c.on("agent2", "zfs", "create", "-o", "canmount=noauto", top+"/bob")
	c.startNodes(dead)
	c.replicaAt(copied.GetShareId(), "az2", isInSync)
	c.must("group", "snapshot", "users", "--name", "later", "--wait") // the leader has had the returned host's reports
	c.problemsAre("the loss stays", "WRITES_LOST "+copied.GetShareId())
}
