package e2e

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"tarn/cmd/tarn/dev"
	"tarn/internal/testenv"
	tarnv1 "tarn/proto/tarn/v1"
)

// TestWritableShare takes a writable share through the guide's commands, by tarn and by manila.
func TestWritableShare(t *testing.T) {
	testenv.Root(t)
	testenv.Programs(t, "glusterfsd", "ganesha.nfsd", "nfs-cp", "nfs-cat", "manila")
	c := start(t, dev.Options{Servers: 1, Agents: 4, Zones: 3, Writable: true, Pace: 3})
	m := c.cloud("operator", "manila")
	c.must("share-type", "create", "mirror", "--replication-type", "writable", "--snapshots")
	c.must("share", "create", "web", "--type", "mirror", "--size", "1", "--zone", "az1", "--wait")
	c.must("access", "allow", "web", "127.0.0.0/8", "--wait")
	first := c.activeReplicas("web", 1)[0]

	m.says("share-replica-create web --az az2")
	three := c.activeReplicas("web", 3)
	data := filepath.Join(t.TempDir(), "data")
	if err := os.WriteFile(data, []byte("mirrored"), 0o644); err != nil {
		t.Fatal(err)
	}
	for i, r := range three {
		c.throughNFS(r, fmt.Sprint("file", i), "", "nfs-cp", data)
		c.throughNFS(three[(i+1)%3], fmt.Sprint("file", i), "mirrored", "nfs-cat")
	}

	second := c.replicaAt(shareID(c, "web"), "az2", isWritable)
	m.says("share-replica-promote " + second.GetId())
	c.must("replica", "promote", "web/az3", "--wait")
	if after, err := c.api.Shares.GetShare(t.Context(), &tarnv1.GetRequest{Id: first.GetShareId()}); err != nil || after.GetFencing().GetOpId() != "" {
		t.Errorf("a promotion has begun: %v, %v", after.GetFencing(), err)
	}
	c.activeReplicas("web", 3)
	if s := c.tarn("replica", "create", "web"); s.code == 0 || !strings.Contains(s.stderr, "three") {
		t.Errorf("a fourth replica: %+v", s)
	}

	c.must("snapshot", "create", "web", "--name", "monday", "--wait")
	c.must("share", "create", "restored", "--snapshot", "monday", "--size", "1", "--wait")
	c.must("access", "allow", "restored", "127.0.0.0/8", "--wait")
	c.throughNFS(c.activeReplicas("restored", 1)[0], "file1", "mirrored", "nfs-cat")
	c.must("share", "extend", "web", "2", "--wait")

	m.says("share-replica-delete " + first.GetId())
	last := c.activeReplicas("web", 1)[0]
	if last.GetId() != second.GetId() {
		t.Errorf("the replica in %s has stayed, not the one that was asked for", last.GetAvailabilityZone())
	}
	c.throughNFS(last, "file0", "mirrored", "nfs-cat")
	c.throughNFS(last, "alone", "", "nfs-cp", data)
	c.leavesNoProcess(c.agentOf(last))
}

// activeReplicas waits until a share has exactly want replicas, all of which take writes.
func (c *cluster) activeReplicas(share string, want int) (all []*tarnv1.Replica) {
	c.t.Helper()
	id := shareID(c, share)
	c.eventually(3*time.Minute, fmt.Sprint(want, " active replicas of ", share), func(ctx context.Context) error {
		found, err := c.api.Replicas.ListReplicas(ctx, &tarnv1.ListReplicasRequest{ShareId: id})
		if all = found.GetReplicas(); err != nil || len(all) != want {
			return fmt.Errorf("%d replicas, %v", len(all), err)
		}
		for _, r := range all {
			if err := isWritable(r); err != nil {
				return fmt.Errorf("%s: %w: %v", r.GetHost(), err, r.GetObserved().GetError())
			}
		}
		return nil
	})
	return all
}

var portOption = regexp.MustCompile(`\bport=(\d+)`)

// throughNFS repeats a program of libnfs on a file at a replica's own export location, until it
// succeeds and prints want.
func (c *cluster) throughNFS(r *tarnv1.Replica, file, want, program string, args ...string) {
	c.t.Helper()
	c.eventually(3*time.Minute, program+" "+file+" on "+r.GetHost(), func(ctx context.Context) error {
		found, err := c.api.Replicas.GetReplica(ctx, &tarnv1.GetRequest{Id: r.GetId()})
		if err != nil || len(found.GetExportLocations()) == 0 {
			return fmt.Errorf("no export location: %v", err)
		}
		at := found.GetExportLocations()[0]
		port := portOption.FindStringSubmatch(at.GetMountOptions())
		if port == nil {
			return fmt.Errorf("no port in %v", at)
		}
		url := "nfs://" + strings.Replace(at.GetPath(), ":", "", 1) + "/" + file + "?version=4&nfsport=" + port[1]
		if out, err := exec.CommandContext(ctx, program, append(args, url)...).CombinedOutput(); err != nil || !strings.Contains(string(out), want) {
			return fmt.Errorf("%s: %v: %s", url, err, out)
		}
		return nil
	})
}

// leavesNoProcess kills an agent, stops the cluster, and looks for processes and mounts of it.
func (c *cluster) leavesNoProcess(agent string) {
	c.t.Helper()
	if err := c.Kill(c.t.Context(), agent); err != nil {
		c.t.Fatal(err)
	}
	c.must("dev", "--state", c.Dir(), "down")
	c.eventually(time.Minute, "nothing of the cluster is left", func(context.Context) error {
		files, _ := filepath.Glob("/proc/[0-9]*/cmdline") // the pattern is valid
		for _, file := range append(files, "/proc/self/mounts") {
			if text, _ := os.ReadFile(file); strings.Contains(string(text), c.Dir()+"/") { // empty if the process has exited
				return fmt.Errorf("%s: %q", file, text)
			}
		}
		return nil
	})
}
