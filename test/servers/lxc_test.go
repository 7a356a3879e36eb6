package servers

import (
	"fmt"
	"os/exec"
	"strings"
	"testing"

	"tarn/internal/testenv"
)

// TestLXC follows the manual's recipe with Debian's lxc, on two servers. It also mounts the copy behind tarn's back.
func TestLXC(t *testing.T) {
	s := newSite(t, false)
	s.step("setup", s.treeBesideLXC)
	s.step("bind", s.bindLXC)
	s.step("unbound", func() {
		s.sh(s1, "lxc-start -n other")
		s.says(s.sh(s1, "! tarn promote app --to s2"), "of the LXC container other")
		s.sh(s1, "lxc-stop -k -n other; systemctl is-active lxc@web")
	})
	s.step("there", func() {
		s.until(s1, "tarn replica show app/s2 | grep 'state .* in_sync'")
		s.sh(s1, "tarn group promote app --to s2 --wait"+slowStop+"; ! pgrep -x boxed")
		s.lxcWrites(s2)
	})
	s.step("closed", s.formerOwnerStaysClosed)
	s.step("lease", s.lxcDiesWithTheLease)
	s.step("read", s.ownerIsReadWhileItWaits)
}

// fetchLXC downloads the packages that the machines' image lacks, with a state of apt of its own.
const fetchLXC = `image=$(test/vm/build); mkdir -p "$1/lists/partial"; : >"$1/status"; cd "$0"
	apt="apt-get -qq -o Dir::State=$1 -o Dir::State::status=$1/status -o Dir::Cache=$1 -o Dir::Etc::sourcelist=$image/sources.list
		-o Dir::Etc::sourceparts=/dev/null -o APT::Sandbox::User= -o Acquire::Languages=none"
	$apt update; $apt download lxc liblxc1t64 liblxc-common`

func (s *site) treeBesideLXC() {
	fetch := exec.Command("sh", "-ec", fetchLXC, s.packages, s.t.TempDir())
	fetch.Dir = root
	if out, err := fetch.CombinedOutput(); err != nil {
		s.t.Fatalf("download lxc: %v\n%s", err, out)
	}
	s.buildBoxed()
	s.together(s1.boots(), s2.boots())
	// The containers have no network, so the packages' other dependencies and their services are not needed.
	const unpack = install + "; for p in *lxc*.deb; do dpkg --fsys-tarfile $p | tar -x --keep-directory-symlink -C /; done; systemctl mask lxc lxc-net"
	s.together(s1.runs(unpack), s2.runs(unpack))
	s.pair(twoServers)
	s.sh(s1, "zfs create -p tank/app/db; touch /tank/app/db/member; echo >/tank/app/mapped")
	s.sh(s1, "tarn replicate -r tank/app --to s2; tarn share set app --rpo 10m") // more snapshots would overload a machine
}

// bindLXC makes the container web, which is bound, and the container other. The group that a killed container leaves
// behind makes LXC give web's another name.
func (s *site) bindLXC() {
	const entry = "lxc.mount.entry = /tank/app data none rbind,create=dir 0 0"
	s.standsOn(programs, entry)
	script := `mkdir -p /srv/root/{bin,dev,proc} /var/lib/lxc/{web,other} /sys/fs/cgroup/lxc.payload.web; cp /usr/bin/busybox boxed /srv/root/bin
		printf '%s\n' 'lxc.rootfs.path = dir:/srv/root' 'lxc.net.0.type = empty' 'lxc.apparmor.profile = unchanged' 'lxc.signal.halt = SIGTERM' \
			'` + entry + `' | tee /var/lib/lxc/{web,other}/config
		echo 'lxc.init.cmd = /bin/boxed' >>/var/lib/lxc/web/config; echo 'lxc.init.cmd = /bin/busybox sleep 9999' >>/var/lib/lxc/other/config
	` + s.fileOfRecipe("/etc/systemd/system/lxc@web.service.d/tarn.conf")
	for _, command := range []string{"systemctl daemon-reload", "systemctl add-wants tarn-share@app.target lxc@web.service"} {
		s.standsOn(programs, command)
		script += command + "\n"
	}
	s.together(s1.runs(script+"systemctl start lxc@web.service"), s2.runs(script+"! systemctl start lxc@web.service"))
	s.lxcWrites(s1)
}

// lxcWrites waits until the container on a machine has written a new line.
func (s *site) lxcWrites(m machine) {
	s.t.Helper()
	s.until(m, `pgrep -x boxed && before=$(wc -l </tank/app/db/lines) && sleep 2 && test $(wc -l </tank/app/db/lines) -gt $before`)
}

// formerOwnerStaysClosed makes a copy writable for a guest: at its path, and then in a mount namespace of the guest's own.
func (s *site) formerOwnerStaysClosed() {
	s.sh(s1, "! journalctl -u tarn-agent | grep 'it is fenced'") // a promotion needs none
	const guest = `zfs set readonly=off tank/app/db; systemctl reset-failed
		systemd-run --unit guest -p PrivateMounts=%s sh -ec 'mount -t zfs -o zfsutil tank/app/db /mnt; exec 3>>/mnt/stray; while echo x >&3; do sleep 1; done'
		SECONDS=0; while [ $SECONDS -lt 25 ] && systemctl -q is-active guest; do sleep 1; done
		echo $SECONDS s; journalctl -o cat -u guest -u tarn-agent --since -1min | tail; ! systemctl -q is-active guest || echo still writes`
	for _, private := range []string{"no", "yes"} {
		s.until(s1, "tarn replica show app/s1 | grep 'state .* in_sync'")
		out := s.sh(s1, fmt.Sprintf(guest, private))
		if strings.Contains(out, "still writes") {
			testenv.Broken(s.t, "the former owner takes writes: %s", out)
		}
		s.says(out, "it is fenced")
		s.until(s1, "! grep tank/app/db /proc/mounts && test $(zfs get -H -o value readonly tank/app/db) = on")
	}
}

// ownerIsReadWhileItWaits mounts the share by hand while there is no leader. It must become writable by itself.
func (s *site) ownerIsReadWhileItWaits() {
	s.sh(s1, "systemctl stop tarn-controlplane")
	s.until(s2, "! grep tank/app /proc/mounts && test $(zfs get -H -o value readonly tank/app) = on")
	// The first mount may meet the end of the fence. One that stays outlasts the worker's next look.
	s.until(s2, "zfs mount -o ro tank/app && sleep 75 && test -e /tank/app/mapped")
	s.sh(s1, "systemctl start tarn-controlplane")
	s.lxcWrites(s2)
}

// lxcDiesWithTheLease freezes the agent and lxc-start, so that only the dead-man can end the container.
func (s *site) lxcDiesWithTheLease() {
	s.sh(s2, "tarn share set app --spec tarn:on_isolation=stop")
	s.until(s2, `! grep -r '"Standing":true' /var/lib/tarn-agent/rights`)
	s.lxcWrites(s2)
	s.sh(s2, "touch /tank/app/stubborn; sleep 3; rm /tank/app/stubborn; systemctl service-watchdogs no")
	s.sh(s2, "for unit in tarn-agent lxc@web; do systemctl kill -s STOP --kill-whom=main $unit; done")
	s.until(s2, "! grep tank/app /proc/mounts")
	const search = "pgrep -ax boxed --runstates R,S,D"
	if alive := s.sh(s2, "while [ $SECONDS -lt 45 ] && "+search+" >/dev/null; do sleep 1; done; "+search+" || true"); alive != "" {
		testenv.Broken(s.t, "the container outlives the lease: %s", alive)
	}
	s.sh(s2, "systemctl kill -s KILL --kill-whom=main tarn-agent")
	s.lxcWrites(s2)
}
