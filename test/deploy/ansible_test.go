package deploy

import (
	"context"
	"fmt"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"tarn/internal/testenv"
)

// fleet is a site whose client runs the playbooks over SSH. Its servers are those of the example's inventory.
type fleet struct {
	*site
	servers []*server
	// newest is the path of this tree's package on the client.
	newest string
}

func newFleet(t *testing.T) *fleet {
	inSuite(t, "ansible")
	testenv.Programs(t, "ansible-playbook", "ssh", "sshd", "zfs-fuse", "ganesha.nfsd", "nfs-cp")
	f := &fleet{site: newSite(t, nil, buildDeb(t, tree))}
	archive := filepath.Join(t.TempDir(), "ansible.tar")
	run(t, "tar", "-C", tree+"/deploy", "-cf", archive, "ansible")
	f.newest = f.client.copyIn([]string{f.deb, archive})[0]
	f.client.sh("cd /opt; tar -xf ansible.tar; cp ansible/inventory.example.yml ansible/inventory.yml; ssh-keygen -q -t ed25519 -N '' -f key")
	f.client.write("/etc/ssh/ssh_config", "IdentityFile /opt/key\nIdentitiesOnly yes\nStrictHostKeyChecking accept-new\n")
	for n := 1; n <= 4; n++ {
		v := f.boot(fmt.Sprint("s", n), n, true)
		f.client.sh(fmt.Sprintf("echo %s %s >>/etc/hosts", v.address, v.name))
		v.write("/etc/ssh/allowed", f.client.sh("cat /opt/key.pub"))
		v.acceptsAnsible()
		f.servers = append(f.servers, v)
	}
	return f
}

// buildDeb builds the package of a source tree with the version that the tree gives it.
func buildDeb(t *testing.T, sources string) string {
	dir := t.TempDir()
	run(t, "sh", "-ec", `make -C "$0" deb DIST="$1" TOOLS="$(realpath "$2")/.tools/bin"`, sources, dir, tree)
	return strings.TrimSpace(run(t, "find", dir, "-name", "*.deb"))
}

// acceptsAnsible starts sshd. The machines share a kernel, so the id of the boot and the command shutdown are replaced.
// So is the developer's .bashrc, which would run before each task.
func (v *server) acceptsAnsible() {
	v.sh(`cat /proc/sys/kernel/random/uuid >/run/boot_id; mount --bind /run/boot_id /proc/sys/kernel/random/boot_id
		rm -f /sbin/shutdown /run/nologin; printf '#!/bin/sh\ntouch /run/reboot\n' >/sbin/shutdown; chmod +x /sbin/shutdown
		[ ! -e /root/.bashrc ] || mount --bind /dev/null /root/.bashrc
		mkdir -p /run/sshd; systemd-run /usr/sbin/sshd -D -o UsePAM=no -o AuthorizedKeysFile=/etc/ssh/allowed`)
	v.site.client.eventually("sshd answers", "ssh", v.name, "true")
}

// rebootsIfAsked fails the test if the server still has an active replica then.
func (v *server) rebootsIfAsked() {
	if _, err := v.try("test", "-e", "/run/reboot"); err != nil {
		return
	}
	v.sh("! zfs get -H -s local -o value tarn:role | grep primary")
	v.sh("systemctl stop tarn-agent tarn-controlplane; zfs snapshot tank@reboot") // zfs-fuse forgets data that are only synced
	v.off()
	v.on()
	v.acceptsAnsible()
}

var secrets = regexp.MustCompile(`tarn1\.\w|PRIVATE KEY`)

// play runs a playbook, and returns its output. Exactly the servers of failing may fail.
func (f *fleet) play(arguments string, failing ...string) string {
	f.t.Helper()
	var out []byte
	ended := make(chan error, 1)
	go func() {
		var err error
		out, err = f.client.command(f.t.Context(), "sh", "-c", "cd /opt/ansible; LC_ALL=C.UTF-8 ansible-playbook -i inventory.yml -e tarn_package="+f.newest+" "+arguments).CombinedOutput()
		ended <- err
	}()
	for tick := time.Tick(2 * time.Second); len(ended) == 0; <-tick {
		for _, v := range f.servers {
			v.rebootsIfAsked()
		}
	}
	text := string(out)
	f.t.Logf("ansible-playbook %s\n%s", arguments, text[max(0, len(text)-20_000):])
	if err, failed := <-ended, captures(`(?m)^(s\d) +:.*(?:unreachable|failed)=[^0]`, text); !slices.Equal(failed, failing) || (err == nil) != (failing == nil) {
		f.t.Fatalf("%s: %v; %v failed, want %v", arguments, err, failed, failing)
	}
	if secrets.Match(out) {
		f.t.Errorf("the output of %s has a token or a key", arguments)
	}
	return text
}

func captures(pattern, text string) (all []string) {
	for _, match := range regexp.MustCompile(pattern).FindAllStringSubmatch(text, -1) {
		all = append(all, match[1])
	}
	return all
}

func (f *fleet) changes(out string, want ...string) {
	f.t.Helper()
	if got := captures(`(?m)^(s\d) +:.*changed=[^0]`, out); !slices.Equal(got, want) {
		f.t.Errorf("%v have changed, want %v", got, want)
	}
}

func TestAnsibleInstalls(t *testing.T) {
	f := newFleet(t)
	s1, s2, s3, s4 := f.servers[0], f.servers[1], f.servers[2], f.servers[3]
	f.client.sh("sed -i /s4:/d /opt/ansible/inventory.yml")
	f.changes(f.play("install.yml -vvv"), "s1", "s2", "s3")
	s2.sh("zfs create tank/home; echo old >/tank/home/old; tarn replicate tank/home --to s3")
	s3.until("tarn replica list --availability-zone west | grep -w in_sync")
	f.changes(f.play("install.yml"))
	f.changes(f.play("install.yml -e tarn_dns_name=tarn.example.org"), "s1", "s2", "s3")
	f.changes(f.play("install.yml -e tarn_dns_name=tarn.example.org"))

	f.client.sh("cd /opt/ansible; cp inventory.example.yml inventory.yml")
	f.says(f.play("install.yml -vvv", "s4"), "there is no pool vault")
	s4.sh("test ! -e /etc/tarn/agent.toml; truncate -s 1G /var/vault; zpool create vault /var/vault")
	f.changes(f.play("install.yml -vvv"), "s4")
	f.changes(f.play("install.yml --limit s4 -e tarn_pools=vault,tank"), "s4")
	f.says(s1.sh("tarn host show s4 -o yaml"), "north", "archive", "vault", "tank")
	f.says(f.play("install.yml --limit s4 -e tarn_zone=south", "s4"), "s4 is in zone north")

	s1.sh("test -s /var/lib/tarn/pki/ca.key -a ! -e /var/lib/tarn-agent/pki; test $(tarn operator raft list -q | wc -l) = 3")
	s4.sh(`test -z "$(find /etc/tarn /var/lib/tarn* -name ca.key -o -name operator)"`)
	for _, v := range f.servers {
		if journal := v.sh("journalctl -a -o export"); secrets.MatchString(journal) || !strings.Contains(journal, "Invoked with") {
			t.Errorf("the journal of %s has a token or a key, or lacks Ansible's lines", v.name)
		}
	}
}

func TestAnsibleRefuses(t *testing.T) {
	f := newFleet(t)
	f.says(f.play("install.yml --limit s1 -e tarn_package=/none.deb", "s1"), "There is no file /none.deb")
	f.says(f.play("install.yml -e tarn_pools=", "s2", "s3", "s4"), "Set tarn_pools for s2")
	for _, v := range f.servers[:2] {
		v.sh("test ! -e /usr/bin/tarn; dpkg -i " + v.copyIn([]string{f.deb})[0] + "; tarn setup --new-cluster --witness")
	}
	f.says(f.play("install.yml --limit s4", "s4"), "different clusters", "(s1)", "(s2)")
	f.servers[3].cable("down") // Ansible has kept its connection
	f.says(f.play("upgrade.yml --limit s4", "s4"), "UNREACHABLE")
}

func TestAnsibleUpgrades(t *testing.T) {
	f := newFleet(t)
	s1, s2, s4 := f.servers[0], f.servers[1], f.servers[3]
	former := f.installRelease()
	s1.sh("zfs create tank/home; chmod 777 /tank/home; tarn replicate tank/home --to s4 --allow 192.0.2.0/24")
	s1.takesWrites(home)
	written := f.keepWriting(s1, s4)

	s2.sh("chmod o+r /var/lib/tarn/pki/ca.key")
	f.says(f.play("upgrade.yml -e tarn_patience=5", "s2"), "chmod -R go=")
	for _, v := range f.servers {
		f.says(v.sh("tarn --version"), "tarn "+former+" ")
	}
	s2.sh("chmod o-r /var/lib/tarn/pki/ca.key")
	s4.sh(`printf '#!/bin/sh\nexit 101\n' >/usr/sbin/policy-rc.d; chmod +x /usr/sbin/policy-rc.d`)
	s1.servesThrough("an upgrade by Ansible", home, func() {
		if order := captures(`Install the package.*\nchanged: \[(s\d)`, f.play("upgrade.yml")); !slices.Equal(order, []string{"s2", "s3", "s1", "s4"}) {
			t.Errorf("upgraded in the order %v", order)
		}
	})
	if hosts := s1.sh("tarn host list -o json"); regexp.MustCompile(regexp.QuoteMeta(former) + `[" ]`).MatchString(hosts) {
		t.Errorf("a host still has the version %s:\n%s", former, hosts)
	}

	f.play("upgrade.yml -e tarn_reboot=true")
	for _, v := range f.servers {
		v.sh("zfs list -t snapshot tank@reboot")
	}
	s1.takesWrites(home)
	names := written()
	if out, err := s1.try("sh", "-ec", "cd /tank/home; for f in "+strings.Join(names, " ")+"; do grep -qx data $f; done"); err != nil || len(names) == 0 {
		testenv.Broken(t, "of %d acknowledged files, one is lost: %v %s", len(names), err, out)
	}
}

// installRelease sets the last release up by hand: s1 and s2 with storage, the witness s3, and the storage host s4.
func (f *fleet) installRelease() (version string) {
	sources := f.t.TempDir()
	run(f.t.T, "sh", "-ec", `git clone -q --shared --no-checkout "$0" "$1"; git -C "$1" checkout -q "$2"`, tree, sources, testenv.LastRelease)
	deb := buildDeb(f.t.T, sources)
	for _, v := range f.servers {
		v.run("dpkg", "-i", v.copyIn([]string{deb})[0])
	}
	invite := func() string { return f.servers[0].sh("tarn setup --invite -q") }
	f.servers[0].sh("tarn setup --pool tank")
	f.servers[1].sh("tarn setup --pool tank --join " + invite())
	f.servers[2].sh("tarn setup --witness --join " + invite())
	f.servers[3].sh("tarn setup --pool tank --join " + f.servers[0].sh("tarn setup --invite --storage-only -q"))
	f.client.write("/opt/ansible/inventory.yml", "all: {vars: {ansible_user: root}}\ntarn_nodes: {hosts: {s1: , s2: , s3: }}\ntarn_hosts: {hosts: {s1: , s2: , s4: }}\n")
	return strings.TrimSpace(run(f.t.T, "dpkg-deb", "--field", deb, "Version"))
}

// keepWriting lets the client write files into home on the servers in turn. stop returns the acknowledged ones.
func (f *fleet) keepWriting(servers ...*server) (stop func() []string) {
	ctx, cancel := context.WithCancel(f.t.Context())
	var writer sync.WaitGroup
	var names []string
	writer.Go(func() {
		for n, tick := 0, time.Tick(250*time.Millisecond); ctx.Err() == nil; <-tick {
			n++
			name := fmt.Sprint("w", n)
			if _, err := f.client.try("sh", "-c", servers[n%len(servers)].writeFile(home+"/"+name)); err == nil {
				names = append(names, name)
			}
		}
	})
	f.t.Cleanup(writer.Wait)
	return func() []string {
		cancel()
		writer.Wait()
		f.t.Logf("the client has written %d files", len(names))
		return names
	}
}
