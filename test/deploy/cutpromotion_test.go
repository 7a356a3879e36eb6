package deploy

import (
	"fmt"

	"tarn/internal/testenv"
)

// cutPromotion cuts the power of both servers inside the pause of a tree's promotion, early and late. The writer is
// not root, who could write into the mountpoints that zfs-fuse leaves behind.
func cutPromotion(s *site, s1, s2 *server) {
	s1.sh("zfs create -p tank/srv/a/b; chmod 777 /tank/srv/a/b; zfs create tank/srv/idle; echo old >/tank/srv/idle/file; tarn replicate -r tank/srv --to s2 --yes")
	for i, inPause := range []string{"! grep -q '^tank/srv/a/b ' /proc/mounts", "grep -q '^tank/srv ' /proc/mounts"} {
		from, to := []*server{s1, s2}[i], []*server{s2, s1}[i]
		from.sh(`install -m 666 /dev/null /var/confirmed; systemd-run -q --uid nobody sh -c 'n=0; while n=$((n+1)); echo $n | dd of=/tank/srv/a/b/` + from.name + `-$n conv=fsync status=none; do echo $n >>/var/confirmed; sleep 0.1; done'`)
		from.until("test -s /var/confirmed")
		s1.sh("tarn group promote srv --to " + to.name + "; until " + inPause + "; do sleep 0.01; done")
		s1.off()
		s2.off()
		s1.on()
		s2.on()
		to.until(fmt.Sprintf("tarn group promote srv --to %s --wait; grep old /tank/srv/idle/file && touch /tank/srv/a/b/new && tarn check", to.name))
		to.feed("cat >/var/expected", from.sh("cat /var/confirmed")+"\n")
		if lost := to.sh(`for n in $(cat /var/expected); do grep -qx $n /tank/srv/a/b/` + from.name + `-$n || echo $n; done`); lost != "" {
			testenv.Broken(s.t.T, "confirmed writes are lost: %s", lost)
		}
	}
}
