package deploy

import (
	"strings"
	"testing"
)

// The package's script goes by the versions that the programs name, so this build can stand for an old release.
func TestPackageRefusesARollingUpgradeFromAnOldRelease(t *testing.T) {
	packages := debs(t, "0.8.0", "1.0", "1.1")
	s := newSite(t, nil, "")
	s1, s2, witness := s.boot("s1", 1, true), s.boot("s2", 2, true), s.boot("s3", 3, false)
	var old, last, next string
	for _, v := range []*server{s1, s2, witness} {
		files := v.copyIn(packages)
		old, last, next = "dpkg -i "+files[0], "dpkg -i "+files[1], "dpkg -i "+files[2]
	}
	s1.sh(last + "; tarn setup --pool tank")
	s2.sh(old + "; tarn setup --pool tank --join " + strings.TrimSpace(s1.sh("tarn setup --invite -q")))
	witness.sh(old + "; tarn setup --witness --join " + strings.TrimSpace(s1.sh("tarn setup --invite -q")))
	s1.until("tarn status | grep 0.8.0 | grep 'host s2.*node.*node'")

	refused := func(v *server, name string) {
		t.Helper()
		const state = "tarn version; systemctl show -p MainPID tarn-controlplane tarn-agent; dpkg-query -W -f '${Status}' tarn"
		before := v.sh(state)
		s.says(v.sh("! "+next+" 2>&1"), "upgrade "+name+" to 0.9 first, or stop all machines")
		if after := v.sh(state); after != before {
			t.Errorf("%s has changed from\n%s\nto\n%s", v.name, before, after)
		}
	}
	refused(s2, "s2")
	refused(s1, "s2")

	const stop = "systemctl stop tarn-agent.service tarn-controlplane.service"
	s2.sh(stop + "; " + last + "; systemctl start tarn-controlplane tarn-agent")
	s1.until("tarn status | grep -x ' *0.8.0: node " + witness.address + ":7400'")
	refused(s1, witness.address+":7400")

	witness.sh(stop)
	s1.until(next) // a stored version is no obstacle
	s.says(s1.sh("tarn version"), "tarn 1.1")
}
