package addresses

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"

	tarnv1 "tarn/proto/tarn/v1"
)

func (s *site) poolOf(host string) string {
	all, err := s.api.Hosts.ListHosts(s.t.Context(), &tarnv1.ListHostsRequest{})
	s.must(err)
	for _, h := range all.GetHosts() {
		if h.GetName() == host {
			return h.GetPools()[0].GetName()
		}
	}
	s.t.Fatalf("no host %s", host)
	return ""
}

// A tree with an encrypted member is replicated, changed, and moved under clients of its service address.
// Both hosts have one kernel, so each has its own paths.
func TestKernelTree(t *testing.T) {
	s := newSite(t, "kernel")
	names := strings.NewReplacer("$A", s.poolOf("agent1")+"/users", "$B", s.poolOf("agent2")+"/copies")
	sh := func(script string) { s.t.Helper(); s.sh("", names.Replace(script)) }
	until := func(script string) {
		s.t.Helper()
		s.eventually(func() error { return s.try("", names.Replace(script)) })
	}
	sh(`zfs create -o mountpoint=/srv/b $B; zfs create -o mountpoint=/srv/a $A; head -c 32 /dev/urandom >/tmp/key
		for d in ann ann/mail bob old; do zfs create $A/$d; echo $d >/srv/a/$d/file; done; zfs create -s -V 8M $A/disk
		zfs create -o encryption=on -o keyformat=raw -o keylocation=file:///tmp/key $A/safe; echo safe >/srv/a/safe/file; zfs create $A/safe/heir`)
	replicate := names.Replace("replicate -r $A --from agent1 --to agent2 --into $B/users --own-paths")
	s.says(replicate+" --dry-run", "(?s)gets 5 members.*disk is a volume.*zfs change-key")
	sh("zfs set tarn:exclude=on $A/disk $A/safe/heir")
	s.tarn(replicate + " --yes")
	sh("umask 77; cat /tmp/key >" + s.replica("users/safe", "agent2").GetObserved().GetKeyFile())
	s.tarn("group snapshot users --name one --wait")
	sh("test $(zfs list -rHp -t snapshot -o name,createtxg $A | grep @tarn-user | cut -f2 | uniq | wc -l) = 1")
	s.tarn("snapshot delete one --wait")

	until("zfs rename $A/bob $A/ann/rob")
	until("zfs destroy -r $A/old")
	until("zfs list $B/users/ann/rob")
	until("! zfs list $B/users/old")
	s.says("group show users", "(?s)^[^:]*$") // no problem
	sh("echo last >>/srv/a/ann/mail/file")
	s.tarn("share set users --address " + address + " -e tarn:squash=none")
	s.tarn("access allow users 0.0.0.0/0 --wait")
	s.says("share show users/ann/mail", address+":/users/ann/mail")
	s.says("share show users", "Served +yes")
	var clients []string
	for _, version := range []string{"3,nolock", "4.2"} {
		clients = append(clients, s.mount("", "vers="+version, address+":/users"))
	}
	crosses := func() {
		for _, dir := range clients {
			sh("cd " + dir + "; grep last ann/mail/file; grep safe safe/file; echo more >>ann/mail/remote; sync ann/mail/remote; test ! -e safe/heir/secret")
		}
	}
	sh("touch /srv/a/safe/heir/secret")
	crosses()
	s.restoresFiles(sh, clients)
	p := programs{"member": s.program("", "vers=4.2", address+":/users/ann/mail", "append")}
	s.tarn("group promote users --to agent2 --wait")
	p.judge(s, "planned", false)
	crosses()
	sh("cd /srv/b/users; grep last ann/mail/file; grep bob ann/rob/file; grep safe safe/file; touch ann/mail/new; test -z \"$(grep ' /srv/a' /proc/mounts)\"")
	sh("zfs get -H -o value mounted $B/users/ann/mail | grep yes; grep ' /srv/b/users/ann/mail zfs rw,nosuid,nodev' /proc/mounts")
	s.tarn("group promote users --to agent1 --wait")
	p.judge(s, "planned", false)
	crosses()
	sh("test $(grep -c more /srv/a/ann/mail/remote) = 6; test -e /srv/a/ann/mail/new; grep safe /srv/a/safe/file; grep ' /srv/a/safe/heir ' /proc/mounts")
	s.revertsTree(sh)
}

// restoresFiles gets files of the members back on each NFS client, and from the copy, which is not mounted.
func (s *site) restoresFiles(sh func(string), clients []string) {
	for _, dir := range clients {
		sh("cd " + dir + "/ann/mail; mkdir lost; echo draft >lost/file; chown 1234 lost/file; ln lost/file lost/link; sync lost/file")
		s.tarn("replica resync users/agent2 --wait")
		sh("rm -r " + dir + "/ann/mail/lost")
		s.says("file history "+dir+"/ann/mail", "deleted +lost")
		s.tarn("file restore " + dir + "/ann/mail/lost")
		s.tarn("file restore " + dir + "/ann --at now --to /tmp/ann")
		sh("cd /srv/a/ann/mail/lost; grep draft link; test file -ef link; ls -ln file | grep 1234; grep last /tmp/ann/mail/file; rm -r /tmp/ann $PWD")
	}
	s.tarn("file restore /srv/b/users/ann --to /tmp/ann")
	sh("grep last /tmp/ann/mail/file; grep bob /tmp/ann/rob/file")
}

// revertsTree takes the whole tree back to a snapshot, and then moves it by force.
func (s *site) revertsTree(sh func(string)) {
	s.tarn("group snapshot users --name good --wait")
	key := s.replica("users/safe", "agent1").GetObserved().GetKeyFile()
	awaitKey := func(missing bool) {
		s.eventually(func() error {
			if seen := s.replica("users/safe", "agent1").GetObserved(); seen.GetKeyFileMissing() != missing {
				return fmt.Errorf("want that the key file is missing: %t, got %v", missing, seen)
			}
			return nil
		})
	}
	sh("mv /tmp/key /tmp/key.away") // from the member's own keylocation
	awaitKey(true)
	s.refuses("share revert users good --wait --yes", "users/safe.* would stay locked.* "+key)
	sh("umask 77; mkdir -p " + filepath.Dir(key) + "; cat /tmp/key.away >" + key)
	awaitKey(false)
	sh("zfs set quota=1G $A/ann; for d in . ann ann/mail safe; do echo bad >/srv/a/$d/file; done")
	s.tarn("share revert users good --wait --yes")
	sh(`cd /srv/a; test ! -e file; grep ann ann/file; grep last ann/mail/file; grep safe safe/file; test -e safe/heir/secret; touch ann/mail/reverted
		test $(zfs get -H -o value quota $A/ann) = 1G`)
	s.tarn("replica resync users/agent2 --wait")
	s.tarn("group promote users --to agent2 --force --reason test --wait")
	sh("cd /srv/b/users; test ! -e file; test -e ann/mail/reverted; grep safe safe/file")
}
