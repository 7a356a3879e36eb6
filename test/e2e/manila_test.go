package e2e

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"tarn/cmd/tarn/dev"
	tarnv1 "tarn/proto/tarn/v1"
)

// cloud is a user of OpenStack's clients, with the login that tarn prints for them.
type cloud struct {
	*cluster
	program []string
	login   string
	asked   int
}

func (c *cluster) cloud(role string, program ...string) *cloud {
	c.t.Helper()
	if _, err := exec.LookPath(program[0]); err != nil {
		requireAll(c.t, program[0]+" is missing: see test/packages")
	}
	file := filepath.Join(c.t.TempDir(), "token")
	args := []string{"user", "create", "a-" + role, "--role", role, "--token-file", file}
	if role != "operator" {
		args = append(args, "--for-project", "blue")
	}
	c.must(args...)
	return &cloud{cluster: c, program: program, login: c.must("user", "env", "--token-file", file)}
}

// run asks each control-plane node in turn. It returns what the client printed, and whether it
// was content.
func (u *cloud) run(command string) (string, bool) {
	u.t.Helper()
	var servers []dev.Node
	for _, n := range u.Nodes() {
		if n.Kind == dev.Control {
			servers = append(servers, n)
		}
	}
	u.asked++
	ctx, cancel := context.WithTimeout(u.t.Context(), 3*time.Minute)
	defer cancel()
	args := slices.Concat([]string{"-c", `eval "$LOGIN"; export OS_AUTH_URL=$NODE; exec "$@"`, "bash"}, u.program, strings.Fields(command))
	cmd := exec.CommandContext(ctx, "bash", args...)
	cmd.Env = append(os.Environ(), "LOGIN="+u.login, "NODE=https://"+servers[u.asked%len(servers)].Address()+"/v3")
	out, err := cmd.CombinedOutput()
	if ctx.Err() != nil {
		u.t.Fatalf("%s: no answer\n%s", command, out)
	}
	return string(out), err == nil
}

// says runs a command whose output has to have these words.
func (u *cloud) says(command string, words ...string) string {
	u.t.Helper()
	return u.answers(command, true, words)
}

// refuses runs a command that has to fail with these words.
func (u *cloud) refuses(command string, words ...string) {
	u.t.Helper()
	u.answers(command, false, words)
}

func (u *cloud) answers(command string, content bool, words []string) string {
	u.t.Helper()
	out, ok := u.run(command)
	if ok != content {
		u.t.Fatalf("%s: succeeded %t\n%s", command, ok, out)
	}
	// Columns are as wide as their widest value.
	flat := strings.Join(strings.Fields(out), " ")
	for _, word := range words {
		if !strings.Contains(flat, word) {
			u.t.Errorf("%s: no %q in\n%s", command, word, out)
		}
	}
	return out
}

// TestManilaGuide goes through OpenStack's guide to share replication, in its order and with its
// client.
func TestManilaGuide(t *testing.T) {
	c := start(t, dev.Options{Servers: 3, Agents: 3, Zones: 3})
	m := c.cloud("operator", "manila")
	m.says("type-create readable_type_replication False --snapshot_support true", "driver_handles_share_servers : False", "snapshot_support : True")
	m.says("type-key readable_type_replication set replication_type=readable")
	m.says("extra-specs-list", "replication_type : readable")
	m.says("create NFS 1 --share_type readable_type_replication --name my_share --description Replicated --availability-zone az1 --wait", "replication_type | readable", "has_replicas | False")
	first := c.replicaAt(shareID(c, "my_share"), "az1", isWritable)
	m.says("show my_share", "status | available", "host | "+first.GetHost(), "share_instance_id = "+first.GetId())
	m.says("share-replica-create my_share --az az2", "status | creating", "replica_state | None", "cast_rules_to_readonly | True")
	second := c.replicaAt(shareID(c, "my_share"), "az2", isInSync)
	m.says("share-replica-show "+second.GetId(), "replica_state | in_sync", "status | available", "share_instance_id = "+second.GetId())
	m.says("share-replica-list --share-id my_share", "available | active", "available | in_sync")
	m.says("share-replica-promote " + second.GetId())
	c.replicaAt(shareID(c, "my_share"), "az2", isWritable)
	c.replicaAt(shareID(c, "my_share"), "az1", isInSync)
	m.says("share-replica-list --share-id my_share", second.GetId()+" | available | active", first.GetId()+" | available | in_sync")

	m.says("access-allow my_share ip 127.0.0.0/24 --access-level rw --wait", "access_to | 127.0.0.0/24", "access_level | rw")
	rule := firstColumn(m.says("access-list my_share", "127.0.0.0/24 | rw | active"))
	m.says("share-export-location-list my_share", second.GetId())
	m.says("share-instance-export-location-list "+second.GetId(), second.GetId())
	m.says("share-replica-export-location-list "+first.GetId(), "az1 | in_sync")

	m.says("snapshot-create my_share --name my_snapshot", "share_size | 1")
	c.eventually(time.Minute, "the snapshot is on both replicas", func(ctx context.Context) error { return snapshotsAvailable(ctx, c, 1) })
	m.says("snapshot-show my_snapshot", "status | available")
	m.says("share-replica-resync " + first.GetId())
	m.says("share-replica-reset-state " + first.GetId() + " --state=error")
	m.says("share-replica-reset-state " + first.GetId() + " --state=available")
	m.says("share-replica-reset-replica-state " + first.GetId() + " --replica-state=out_of_sync")

	m.says("share-replica-promote " + second.GetId()) // it is active
	m.refuses("share-replica-delete "+second.GetId(), "last active replica", "HTTP 400")
	m.refuses("delete my_share", "share has 2 replicas", "HTTP 409")
	m.refuses("share-replica-show 11111111-2222-4333-8444-555555555555", "HTTP 404")
	m.says("share-replica-delete --force " + first.GetId())
	m.says("share-replica-create my_share --az az3")
	m.says("share-replica-delete " + c.replicaAt(shareID(c, "my_share"), "az3", isInSync).GetId())
	m.says("access-deny my_share " + rule)
	m.says("snapshot-delete my_snapshot")
	c.eventually(time.Minute, "replica and snapshot are gone", func(ctx context.Context) error {
		if err := snapshotsAvailable(ctx, c, 0); err != nil {
			return err
		}
		return c.allWell(ctx, 1)
	})
	m.says("delete my_share --wait")
}

// TestOpenStackClient: a member of a project uses the newer client, which waits by itself.
func TestOpenStackClient(t *testing.T) {
	c := start(t, dev.Options{Servers: 3, Agents: 2, Zones: 2})
	c.shareType("gold", "10s")
	o := c.cloud("member", "openstack", "share")
	o.says("create NFS 1 --name web --share-type gold --availability-zone az1 --wait", "status | available", "project_id | blue")
	out := o.says("replica create web --availability-zone az2 --wait", "status | available", "availability_zone | az2")
	_, id, _ := strings.Cut(strings.Join(strings.Fields(out), " "), "| id | ")
	id, _, _ = strings.Cut(id, " ")
	o.says("replica show "+id, "share_network_id | None")
	o.says("access create web ip 127.0.0.0/8 --access-level rw --wait", "state | active")
	c.must("--project", "blue", "share-network", "create", "lan")
	c.must("--project", "blue", "share-network", "subnet", "add", "lan", "--cidr", "192.168.1.0/24", "--tag", "trunk", "--vlan", "7")
	o.says("network show lan", "status | active", "cidr = 192.168.1.0/24", "segmentation_id = None")
	o.says("network delete lan --wait")
	o.says("resize web 2 --wait")
	o.says("set web --property a=b")
	o.says("show web", "size | 2", "properties | a='b'")
	o.refuses("replica resync "+id, "HTTP 403")
	o.refuses("delete web")
	o.says("replica delete " + id + " --wait")
	o.says("delete web --wait")
	if out := o.says("list"); strings.Contains(out, "web") {
		t.Errorf("still there:\n%s", out)
	}
}

// TestOpenStackGuide has the guide's other steps with the newer client, as an operator.
func TestOpenStackGuide(t *testing.T) {
	c := start(t, dev.Options{Servers: 3, Agents: 2, Zones: 2})
	o := c.cloud("operator", "openstack", "share")
	o.says("type create gold False --snapshot-support True", "snapshot_support : True")
	o.says("type set gold --extra-specs replication_type=readable")
	o.says("type list", "replication_type : readable")
	o.says("create NFS 1 --name web --share-type gold --availability-zone az1 --wait", "status | available")
	o.says("replica create web --availability-zone az2 --wait", "status | available")
	web := shareID(c, "web")
	first, second := c.replicaAt(web, "az1", isWritable).GetId(), c.replicaAt(web, "az2", isInSync).GetId()
	o.says("replica promote " + second)
	c.replicaAt(web, "az2", isWritable)
	c.replicaAt(web, "az1", isInSync)
	o.says("replica list --share web", second+" | available | active", first+" | available | in_sync")
	c.must("access", "allow", "web", "127.0.0.0/24", "--wait")
	rule := firstColumn(o.says("access list web", "127.0.0.0/24 | rw | active"))
	o.says("export location list web", second)
	o.says("instance export location list "+second, second)
	o.says("snapshot create web --name monday --wait", "status | available")
	o.says("snapshot show monday", "share_id | "+web)
	o.says("snapshot delete monday --wait")
	o.says("access delete web " + rule + " --wait")
	o.says("replica resync " + first)
	o.says("replica set " + first + " --status error --replica-state out_of_sync")
	o.says("replica delete " + first + " --force --wait")
}

// firstColumn is the id of the first row of a table.
func firstColumn(table string) string {
	lines := strings.Split(table, "\n")
	if len(lines) < 4 {
		return ""
	}
	return strings.Fields(lines[3])[1]
}

func shareID(c *cluster, name string) string {
	c.t.Helper()
	found, err := c.api.Shares.ListShares(c.t.Context(), &tarnv1.ListSharesRequest{Name: name})
	if err != nil || len(found.GetShares()) != 1 {
		c.t.Fatalf("share %s: %v, %v", name, found.GetShares(), err)
	}
	return found.GetShares()[0].GetId()
}

// snapshotsAvailable is nil when there are that many snapshots, all available.
func snapshotsAvailable(ctx context.Context, c *cluster, want int) error {
	found, err := c.api.Snapshots.ListSnapshots(ctx, &tarnv1.ListSnapshotsRequest{})
	if err != nil {
		return err
	}
	for _, s := range found.GetSnapshots() {
		if s.GetStatus() != tarnv1.Status_STATUS_AVAILABLE {
			return fmt.Errorf("snapshot %s is %s", s.GetName(), s.GetStatus())
		}
	}
	if n := len(found.GetSnapshots()); n != want {
		return fmt.Errorf("%d snapshots, want %d", n, want)
	}
	return nil
}
