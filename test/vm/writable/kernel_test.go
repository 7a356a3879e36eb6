package writable

import (
	"crypto/rand"
	"errors"
	"fmt"
	"os"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	tarnv1 "tarn/proto/tarn/v1"
)

// TestKernel follows one share from its creation to its deletion. The parts share a cluster, which takes
// an emulated machine long to start.
func TestKernel(t *testing.T) {
	versions, err := os.ReadFile("/etc/gluster-versions")
	if err != nil || os.Getenv("TARN_VM") == "" {
		t.Skip("needs the kernel's NFS client and ZFS: make suite-kernel-writable")
	}
	t.Logf("%s, %s", os.Getenv("TARN_VM_VERSIONS"), versions)
	whole := newSite(t)
	for i, part := range []struct {
		name string
		run  func(*site)
	}{
		{"create", create}, {"close-to-open", closeToOpen}, {"cost-of-sync", costOfSync}, {"lost-host", loseHost}, {"snapshot", snapshot}, {"size", size},
		{"from-snapshot", fromSnapshot}, {"replace", replace}, {"delete", deleteAll},
	} {
		s := *whole
		if t.Run(part.name, func(t *testing.T) { s.t = t; part.run(&s) }) {
			continue
		}
		whole.sh("find /tmp/agent? -name '*.log' | xargs grep -E '] [EW] |:(CRIT|MAJ|FATAL)' | tail -n 40 | cut -c-330")
		if i == 0 {
			return
		}
	}
}

func create(s *site) {
	s.tarn("share-type create mirror --replication-type writable --snapshots -e tarn:squash=none")
	s.tarn("address-pool create front --prefix 10.9.0.0/16 --range %s", address)
	s.tarn("share create web --type mirror --size 1 --zone az1 --address %s --wait", address)
	s.tarn("access allow web 10.9.0.1 --wait")
	s.tarn("replica create web --zone az2 --wait")
	s.allActive()
	s.mounts[address] = s.mount("share show web", address)
	for _, host := range hosts {
		s.mounts[host] = s.mount("replica show web/"+host, host)
	}
	for _, r := range s.replicas("web") {
		s.must(expect(s.sh("zfs get -H -o value sync %s", dataset(r)) == "always", "a brick is not synced"))
	}
	s.must(expect(!strings.Contains(s.tarn("status"), "zilsaxattr"), "a pool with the feature is a problem"))
	s.sh("zfs get -o property,value xattr,acltype,refquota %s", dataset(s.replicas("web")["agent1"]))
}

// Each location in turn overwrites a file that the client has cached from all others. Its size stays.
// NFS-Ganesha reports the times of GlusterFS in whole seconds, so each version needs a second of its own.
func closeToOpen(s *site) {
	for from, dir := range s.mounts {
		<-time.After(time.Second)
		text := fmt.Sprintf("%-20s", from)
		s.put(dir+"/file", text)
		for _, other := range s.mounts {
			s.has(other+"/file", text)
		}
	}
}

// costOfSync logs the times of synced writes and of small files, without and with sync=always. The machine's clock counts
// instructions, and its disks are memory.
func costOfSync(s *site) {
	for _, mode := range []string{"standard", "always"} {
		for _, r := range s.replicas("web") {
			s.sh("zfs set sync=%s %s", mode, dataset(r))
		}
		dir, begun := s.mounts["agent2"], time.Now()
		s.sh("dd if=/dev/urandom of=%s/%s bs=4k count=100 oflag=direct conv=fsync", dir, mode)
		written := time.Now()
		for i := range 20 {
			s.put(fmt.Sprint(dir, "/", mode, i), mode)
		}
		trace("sync=%s: 100 writes in %s, 20 files in %s", mode, written.Sub(begun), time.Since(written))
		s.has(s.mounts["agent3"]+"/"+mode+"19", mode)
		s.sh("zfs get -H -o name,value -s local sync; rm %s/%s*", dir, mode)
	}
}

// The host with the service address dies under writers on hard mounts.
func loseHost(s *site) {
	start := func(at string) []writer {
		both := []writer{s.writer(s.mounts[at] + "/at-" + at), s.writer(s.mounts[at] + "/at-" + at + "-lock")}
		judge(s, "at rest", both, false)
		return both
	}
	moving, lost, other := start(address), start("agent1"), start("agent2")
	for began := time.Now(); time.Since(began) < 14*time.Second; { // the owner lists its clients every ten seconds
		moving[0].ask()
	}
	former := dataset(s.replicas("web")["agent1"])
	s.sh("zfs inherit sync %s", former) // as an older release has left it
	s.powerOff("agent1")
	judge(s, "another host is lost", other, false)
	judge(s, "the address has moved", moving, true)
	s.put(s.mounts["agent3"]+"/file", "while agent1 was off")
	s.tarn("share show web")

	s.sh("ip link set agent1 up")
	s.must(s.Start("agent1"))
	judge(s, "the host is back", lost, true)
	s.must(expect(s.sh("zfs get -H -o value sync %s", former) == "always", "an existing brick is not synced"))
	s.has(s.mounts["agent1"]+"/file", "while agent1 was off")
	s.allActive()
	judge(s, "another host is back", other, false)
	judge(s, "the address stays", moving, true)
	confirmed := map[string][]string{}
	for _, w := range append(append(moving, lost...), other...) {
		confirmed[w.name] = w.ask().Confirmed
		w.stop()
	}
	s.eventually(func() (err error) {
		for host, r := range s.replicas("web") {
			for name, records := range confirmed {
				text, _ := os.ReadFile(r.GetObserved().GetMountpoint() + "/brick/" + name)
				for _, record := range records {
					if !strings.Contains(string(text), record) {
						return fmt.Errorf("%s on %s lacks the confirmed record %q", name, host, record)
					}
				}
			}
		}
		return nil
	})
}

// judge allows no error, except that a writer whose server has changed must learn that its lock is lost.
func judge(s *site, event string, writers []writer, newServer bool) {
	s.t.Helper()
	for _, w := range writers {
		w.ask()
		o := w.ask() // the first answer may be about a write before the event
		trace("%s: %s: %d records, longest %.1f s, errors %q", event, w.name, len(o.Confirmed), o.Longest.Seconds(), o.Errors)
		ok := len(o.Errors) == 0
		if newServer && strings.HasSuffix(w.name, "lock") {
			ok = len(o.Errors) == 1 && strings.Contains(o.Errors[0], unix.EIO.Error())
		}
		if !ok {
			s.t.Errorf("%s: %s has the errors %q", event, w.name, o.Errors)
		}
	}
}

func snapshot(s *site) {
	s.put(s.mounts["agent2"]+"/kept", "before")
	s.tarn("snapshot create web first --wait")
	s.put(s.mounts["agent3"]+"/kept", "after")
	guids := map[string]bool{}
	for _, r := range s.replicas("web") {
		found := strings.Fields(s.sh("zfs list -H -t snapshot -o name,guid %s", dataset(r)))
		s.must(expect(len(found) == 2, "want one snapshot: %q", found))
		guids[found[1]] = true
		_, name, _ := strings.Cut(found[0], "@")
		s.has(r.GetObserved().GetMountpoint()+"/.zfs/snapshot/"+name+"/brick/kept", "before")
	}
	s.must(expect(len(guids) == 3, "want three GUIDs: %v", guids))
}

func size(s *site) {
	quotaIs := func(want string) {
		s.eventually(func() (err error) {
			for _, r := range s.replicas("web") {
				err = errors.Join(err, expect(s.sh("zfs get -H -o value refquota %s", dataset(r)) == want, "the refquota is not %s", want))
			}
			return err
		})
	}
	quotaIs("1G")
	for _, r := range s.replicas("web") {
		ballast(s, r)
	}
	s.sh("df -k %s", s.mounts[address])
	err := fill(s.mounts[address]+"/large", 32)
	trace("the share is full: %v", err)
	if !errors.Is(err, unix.EDQUOT) && !errors.Is(err, unix.ENOSPC) {
		s.t.Errorf("a write beyond the size: %v", err)
	}
	s.tarn("share extend web 2 --wait")
	quotaIs("2G")
	s.eventually(func() error { return fill(s.mounts[address]+"/more", 2) })
	s.sh("cd %s; df -k .; rm large more; rm /srv/*/*/ballast; zpool sync", s.mounts[address])
	s.allActive()
	s.tarn("share shrink web 1 --wait")
	quotaIs("1G")
}

// ballast takes all but about 3 MiB of a replica's space with a file beside the brick. Its blocks are
// clones, which count against the refquota but cost the machine neither memory nor time.
func ballast(s *site, r *tarnv1.Replica) {
	const chunk = 2 << 20
	path := r.GetObserved().GetMountpoint() + "/ballast"
	s.must(fill(path, chunk>>20))
	free, err := strconv.Atoi(s.sh("zpool sync %s; zfs get -Hp -o value available %s", r.GetPool(), dataset(r)))
	s.must(err)
	f, err := os.OpenFile(path, os.O_RDWR, 0)
	s.must(err)
	for at := chunk; at < free-chunk; at += chunk {
		s.must(unix.IoctlFileCloneRange(int(f.Fd()), &unix.FileCloneRange{Src_fd: int64(f.Fd()), Src_length: chunk, Dest_offset: uint64(at)}))
	}
	s.must(f.Close())
	s.sh("zpool sync %s; zfs get -H -o value available %s", r.GetPool(), dataset(r))
}

// fill writes and syncs data that cannot be compressed, until the first error.
func fill(path string, mebibytes int) error {
	f, err := os.Create(path)
	if err != nil {
		return err
	}
	data := make([]byte, 1<<20)
	rand.Read(data)
	for i := 0; i < mebibytes && err == nil; i++ {
		if _, err = f.Write(data); err == nil {
			err = f.Sync()
		}
	}
	return errors.Join(err, f.Close())
}

// The second agent has two pools, so one of them has no instance of the snapshot.
func fromSnapshot(s *site) {
	n, _ := s.Node("agent2")
	for _, pool := range n.Pools {
		s.tarn("share create %s --snapshot first --size 1 --only-host agent2#%[1]s --wait", pool)
		s.tarn("access allow %s 10.9.0.1 --wait", pool)
		s.sh("zfs get -H origin %s", dataset(s.replicas(pool)["agent2"]))
		dir := s.mount("replica show "+pool+"/agent2", "agent2")
		s.has(dir+"/kept", "before")
		s.put(dir+"/kept", "in the new share")
		s.has(s.mounts["agent2"]+"/kept", "after")
		s.sh("umount %s", dir)
		s.tarn("share delete %s --wait", pool)
	}
}

func replace(s *site) {
	s.put(s.mounts["agent3"]+"/file", "set aside")
	s.sh("umount %s", s.mounts["agent3"])
	delete(s.mounts, "agent3")
	s.tarn("replica create web --replaces web/agent3 --wait")
	s.allActive()
	s.has(s.replicas("web")["agent3"].GetObserved().GetMountpoint()+"/brick/file", "set aside")
	s.put(s.mounts[address]+"/file", "later")
	var guid string
	s.eventually(func() error {
		guid = regexp.MustCompile(`(?m)^\d+`).FindString(s.tarn("replica divergent list --all"))
		return expect(guid != "", "no divergent copy")
	})
	shown := s.tarn("replica divergent show %s", guid)
	printed := func(pattern string) string {
		command := regexp.MustCompile(pattern).FindString(shown)
		s.must(expect(command != "", "no command like %s", pattern))
		return s.sh("%s", command)
	}
	printed(`zfs mount [^,]+`)
	dir := printed("zfs get [^`]+")
	s.has(dir+"/brick/file", "set aside")
	s.sh("zfs unmount %s", dir)
	printed(`zfs clone [^;]+`)
	s.has("/mnt/look/brick/file", "set aside")
	printed(`zfs destroy \S+`)
	s.tarn("replica divergent purge %s --reason test --yes --wait", guid)
}

func deleteAll(s *site) {
	for _, dir := range s.mounts {
		s.sh("umount %s", dir)
	}
	s.tarn("snapshot delete first --wait")
	s.tarn("replica delete web/agent1 --wait")
	s.eventually(func() error { return expect(len(s.replicas("web")) == 1, "more than one replica") })
	s.tarn("share delete web --wait")
	s.eventually(func() error {
		left := processes("glusterfs|ganesha|dbus")
		return expect(len(left) == 0, "processes are left: %v", left)
	})
	s.eventually(func() error {
		const id = "[0-9a-f]{8}-[0-9a-f]{4}-"
		left := s.sh("{ zfs list -H -t all -o name; find /srv /run /tmp/agent? /tmp/site/nodes/agent?; } | grep -E '%s' || true; grep nsfs /proc/mounts | grep -v /run/netns/ || true", id)
		return expect(left == "", "datasets, files or namespaces are left")
	})
}
