package deploy

import (
	"os"
	"strings"
)

// syncoid runs outside of both servers, with an ssh that enters their namespaces.
func (s *site) syncoid(from, to *server, args string) {
	dir := s.t.TempDir()
	script := "#!/bin/sh\ncase \"$*\" in *' -M '*|*' -O '*) exit ;; esac\nwhile case $1 in root@*) false ;; esac; do shift; done\nhost=$1; shift\ncase $host in\n"
	for _, v := range []*server{from, to} {
		script += "root@" + v.name + ") exec " + strings.Join(v.command(s.t.Context(), "sh", "-c").Args, " ") + " \"$*\" ;;\n"
	}
	if err := os.WriteFile(dir+"/ssh", []byte(script+"esac\n"), 0o755); err != nil {
		s.t.Fatal(err)
	}
	run(s.t.T, "sh", "-c", "PATH="+dir+":$PATH syncoid --compress=none "+args)
}

const (
	sanoid = "sanoid --configdir /etc/sanoid --take-snapshots --force-update"
	psql   = "runuser -u postgres -- psql -Atc "
)

// trees takes over a tree that syncoid has copied and sanoid snapshots, under a running PostgreSQL. Then it changes
// the datasets, and moves the tree by plan and by force.
func trees(s *site, s1, s2 *server) {
	s1.sh(`for d in "" /ann /ann/cache /ann/mail /bob /old; do zfs create tank/users$d; echo "$d" >/tank/users$d/file; done
		mkdir -p /etc/sanoid; printf '[tank/users]\nrecursive = yes\nautosnap = yes\ndaily = 1\nhourly = 0\nmonthly = 0\n' >/etc/sanoid/sanoid.conf
		cp /usr/share/sanoid/sanoid.defaults.conf /etc/sanoid || true; cd /; install -d -o postgres /tank/users/ann/mail/db; bin=$(ls -d /usr/lib/postgresql/*/bin | tail -1)
		runuser -u postgres -- $bin/initdb -N /tank/users/ann/mail/db; systemd-run --unit db --uid postgres -p KillSignal=SIGINT $bin/postgres -D /tank/users/ann/mail/db; ` + sanoid)
	s.syncoid(s1, s2, "-r --no-sync-snap --recvoptions=u --exclude='cache|bob|old' root@s1:tank/users root@s2:tank/users")
	copied := s2.sh("zfs get -Hp -o value createtxg tank/users/ann/mail")
	started := s1.until(psql + "'select pg_postmaster_start_time()'")

	s1.refuses("tarn replicate tank/users --to s2", "tarn replicate -r")
	s1.refuses("tarn replicate -r tank/users --to s2", "tarn allow-dataset -r tank/users /tank/users")
	s1.sh("! grep users /var/lib/tarn-helper/allowed.json")
	s2.types("tarn allow-dataset -r tank/users /tank/users")
	s.says(s1.types("tarn replicate -r tank/users --to s2 --exclude 'tank/users/*/cache'"), "its group gets 4 members", "excluded: 1 dataset")
	s.says(s1.sh(psql+"'select pg_postmaster_start_time()'"), started)
	s1.sh("systemctl stop db; rm -r /tank/users/ann/mail/db; test $(tarn share list | grep -c users) = 1")
	s.says(s2.sh("zfs get -Hp -o value createtxg tank/users/ann/mail"), copied)
	s1.sh("sed -i 's/monthly = 0/monthly = 1/' /etc/sanoid/sanoid.conf; " + sanoid + "; zfs list -t snapshot | grep 'ann/mail@autosnap.*monthly'")
	s1.refuses("tarn replicate -r tank/users/ann --to s2", "users")

	s.opensOneMember(s1)
	s.followsChanges(s1, s2)
	s.movesTogether(s1, s2)
}

// opensOneMember lets the client's root write to one member, and to no other.
func (s *site) opensOneMember(s1 *server) {
	s1.types("tarn share set users/ann --squash none -e tarn:inherit_access=false")
	s1.types("tarn access allow users/ann 192.0.2.7", "192.0.2.7", "192.0.2.100")
	s.client.eventually("the client writes to its member", "sh", "-c", s1.writeFile("/tank/users/ann/by-root"))
	s1.sh("test $(stat -c %u /tank/users/ann/by-root) = 0; chmod 777 /tank/users/bob")
	s.client.sh("! " + s1.writeTo("/tank/users/bob"))
}

// smallTrees replicates a tree with one line, boots its owner, and then replicates a whole pool.
func smallTrees(s *site, s1, s2 *server) {
	s1.sh(`zfs create tank/web; zfs create tank/web/shop; echo shop >/tank/web/shop/index; zfs snapshot tank/web/shop@1; zfs clone tank/web/shop@1 tank/web/test`)
	s.says(s1.sh("tarn replicate -r tank/web --to s2 --allow 192.0.2.0/24"), "sent whole: 1 clone")
	for _, v := range []*server{s1, s2} {
		v.sh("tarn setup --interface eth0 --tag front")
	}
	s1.sh("tarn address-pool create front --prefix 192.0.2.0/24 --range 192.0.2.200-192.0.2.219")
	s1.until("tarn share set web --address-pool front")
	listed := func() {
		s.t.Helper()
		s.client.eventually("the service address has the members", "sh", "-c", `nfs-ls -R "nfs://192.0.2.200/web?version=4" | grep test/index`)
	}
	listed()
	s1.until("tarn group promote web --to s2 --wait")
	listed()

	s2.off()
	s1.sh("tarn takeover --s2-is-off")
	listed()
	s2.on()
	s2.sh("zfs mount -a || true; ! grep tank/web /proc/mounts")
	s2.isBack()
	s1.until("tarn replica list --share web | grep in_sync")
	s.wholePool(s1, s2)
}

func (s *site) followsChanges(s1, s2 *server) {
	received := s2.sh("zfs get -Hp -o value createtxg tank/users/bob")
	s1.sh("zfs create 'tank/users/eve lyn'; echo eve >'/tank/users/eve lyn/file'")
	s1.until("zfs unmount tank/users/bob; zfs rename tank/users/bob tank/users/ann/rob") // zfs-fuse is busy for a moment after an unmount
	s1.sh("zfs create tank/users/bob; echo second >/tank/users/bob/file")
	// Without bookmarks the active dataset has holds.
	s1.sh("zfs set tarn:exclude=on tank/users/old")
	s1.until("zfs destroy -r tank/users/old")
	s2.until("zfs list 'tank/users/eve lyn' tank/users/ann/rob tank/users/bob && ! zfs list tank/users/old")
	s.says(s2.sh("zfs get -Hp -o value createtxg tank/users/ann/rob"), received)
	s1.until("tarn replica divergent list --all | grep 'its replica is gone'")

	s1.sh("zfs create -o canmount=noauto tank/users/frozen")
	s1.until("tarn status | grep 'tank/users/frozen is not mounted'")
	s1.refuses("tarn group promote users --to s2 --wait", "tank/users/frozen")
	s1.sh("zfs set tarn:exclude=on tank/users/frozen")
	s1.until("tarn group show users >/tmp/group && test $(grep -c ' yes .*s2 in_sync' /tmp/group) = 6 && ! grep problem /tmp/group")
	s1.types("tarn group snapshot users --name before --wait")
	s2.until("test $(zfs list -H -t snapshot | grep -c @tarn-user) = 6")
}

func (s *site) movesTogether(s1, s2 *server) {
	const files = "cd /tank/users; cat file ann/file ann/mail/file ann/rob/file bob/file 'eve lyn/file'"
	s1.sh("cd /tank/users; echo last >>file; echo last >>ann/mail/file; systemd-run --unit reader --working-directory /tank/users/bob sleep infinity")
	want := s1.sh(files)
	s1.refuses("tarn group promote users --to s2 --wait --quiesce-wait-time 25s", "bob")
	s1.until("touch /tank/users/ann/mail/still /tank/users/ann/cache/still && mountpoint /tank/users/ann/mail && mountpoint /tank/users/ann/cache")
	s1.sh("systemctl stop reader; tarn access allow users 192.0.2.0/24 --wait")
	s1.types("tarn promote users --to s2")
	s.says(s2.sh(files), want)
	s1.sh("! grep tank/users /proc/mounts")
	s.client.eventually("a client sees the children", "sh", "-c", `nfs-ls -R "nfs://192.0.2.2/tank/users?version=4" | grep ann/mail/file`)
	s2.sh("systemctl stop tarn-agent; ! grep tank/users /proc/mounts")
	s2.sh("systemctl start tarn-agent")
	s2.until("tarn share list | grep 'users .* yes' && mountpoint /tank/users/ann/mail")

	s2.sh("zfs create tank/users/late; echo late >/tank/users/late/file")
	s2.until("tarn group show users | grep 'users/late .*s1 in_sync'")
	s2.sh("tarn replica resync users/s1 --wait")
	s2.cable("down")
	s2.sh("echo alone >/tank/users/ann/alone; zfs create tank/users/unseen; echo unseen >/tank/users/unseen/file")
	s1.sh("tarn takeover --s2-is-off")
	s1.until("grep late /tank/users/late/file && echo forced >/tank/users/ann/mail/forced && mountpoint /tank/users/ann/mail")
	s.says(s1.types("tarn group show users"), "lost: users/ann goes on from", "the states of these members are about")
	s2.cable("up")
	s2.isBack()
	s2.until("! grep tank/users /proc/mounts")
	s1.until("tarn group show users >/tmp/group && test $(grep -c ' yes .*s2 in_sync' /tmp/group) = 7")
	s1.sh("tarn group promote users --to s2 --wait")
	s2.sh("grep forced /tank/users/ann/mail/forced; grep unseen /tank/users/unseen/file; test ! -e /tank/users/ann/alone")
	s2.until("tarn group show users | grep 'tank/users/unseen was on this host before'")
	s2.sh("zfs set tarn:exclude=off tank/users/unseen")
	s2.until("tarn group show users | grep 'users/unseen .*s1 in_sync'")

	s2.sh("zfs set quota=1G tank/users/bob; tarn snapshot delete before --wait")
	s2.types("tarn replica unmanage users/s1 --wait")
	s2.types("tarn share unmanage users --wait")
	s.says(s2.sh("zfs get -H -o value quota tank/users/bob"), "1G")
	s2.until("! zfs get -rH -s local all tank/users | grep tarn:role && touch /tank/users/ann/mail/mine && mountpoint /tank/users/ann/mail")
}

// wholePool replicates the root of a pool, which is a container.
func (s *site) wholePool(s1, s2 *server) {
	s1.sh("tarn replica delete home/s2 --wait; tarn share unmanage home --wait; zfs create -o canmount=off tank/vms; zfs create tank/vms/a; echo a >/tank/vms/a/disk")
	s1.sh("tarn replica unmanage web/s2 --wait; tarn share unmanage web --wait; zfs set tarn:exclude=on tank/web")
	s2.sh("tarn allow-dataset -r tank /tank")
	s.says(s1.sh("tarn replicate -r tank --to s2 --into tank/s1 --name all"), "it is a parent dataset", "its group gets 2 members", "1 parent dataset")
	s1.sh("tarn group promote all --to s2 --wait")
	s2.sh("grep a /tank/vms/a/disk; grep old /tank/home/old; zfs list tank/s1/vms/a")
	s2.sh("zfs create tank/s1/new")
	s2.until("tarn group show all | grep 'all/new .*s1 in_sync'")

	// The fence covers a dataset that the agent has not seen, and that one joins afterwards.
	s2.sh("tarn share set all -e tarn:on_isolation=stop")
	s2.until("tarn share show all -o json >/tmp/share && ! grep -E 'ON_ISOLATION_(SERVE|ENDING)' /tmp/share")
	s2.sh("systemctl kill --kill-who=main -s STOP tarn-agent; zfs create tank/s1/unseen; echo unseen >/tank/s1/unseen/file")
	s2.until("! grep tank/s1/unseen /proc/mounts")
	s2.sh("systemctl kill --kill-who=main -s CONT tarn-agent")
	s2.until("tarn group show all | grep 'all/unseen .* yes .*s1 in_sync' && grep unseen /tank/s1/unseen/file")
}
