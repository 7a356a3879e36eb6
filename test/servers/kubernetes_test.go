package servers

import (
	"encoding/base64"
	"os"
	"strings"
	"testing"
)

const typeOfVolumes = `tarn share-type create k8s --replication-type dr -e tarn:replicas=2 -e tarn:address_pool=front \
  -e tarn:auto_failover=5m -e tarn:fsid_on_loss=keep -e tarn:lock_grace=20s -e tarn:squash=none \
  -e snapshot_support=true -e create_share_from_snapshot_support=true`

// TestKubernetes has a step for each row of the manual's table of what a pod sees. The client is the witness, too.
func TestKubernetes(t *testing.T) {
	s := newSite(t, false)
	var volume string
	s.step("setup", func() { volume = s.setUpVolume() })
	startPod := func(name string) string { return "bash /run/pod " + name + " " + volume }
	pods := func() *writers { return &writers{site: s} }
	const noErrors = "! grep : /run/writers/*"
	s.step("start", func() {
		s.until(client, startPod("first"))
		s.says(s.sh(client, "grep /mnt/first /proc/mounts"), "192.0.2.200:", "vers=4.2", "hard")
		s.sh(client, "chown 999:999 /mnt/first; setpriv --reuid 999 --regid 999 --clear-groups touch /mnt/first/own")
		pods().goOn("first")
	})
	s.step("promotion", func() {
		if plan := s.sh(s1, "tarn --project k8s promote pvc --to s2"); strings.Contains(plan, "bind mount") {
			s.t.Error("the plan takes the mount of the service address for a user's")
		}
		s.until(client, startPod("second"))
		pods().goOn("first", "second")
		s.sh(client, noErrors)
	})
	s.step("no leader", func() {
		s.until(s1, "tarn check")
		s.together(s1.runs("systemctl stop tarn-controlplane"), s2.runs("systemctl stop tarn-controlplane"))
		s.until(s2, "tarn status 2>&1 | grep -i pledge")
		pods().goOn("first", "second")
		s.says(s.sh(client, "! "+startPod("third")), "the driver does not mount", "503")
		s.together(s1.runs("systemctl start tarn-controlplane"), s2.runs("systemctl start tarn-controlplane"))
		s.until(client, startPod("third"))
		s.sh(client, noErrors)
	})
	s.step("failover", func() {
		s.until(s1, "tarn check && tarn --project k8s replica resync pvc/s1 --wait")
		s.do("off", string(s2))
		pods().goOn("first", "second", "third")
		s.until(client, startPod("fourth"))
		pods().goOn("first", "fourth")
		s.sh(client, noErrors)
	})
}

// setUpVolume follows the manual, makes a volume on s1, and returns its id.
func (s *site) setUpVolume() string {
	const page = "use/kubernetes.md"
	s.together(s1.boots(), s2.boots(), client.boots("nopool"))
	s.together(s1.runs(install), s2.runs(install), client.runs(install))
	s.pair(twoServers)
	s.joinWitness()
	s.serviceAddresses()
	s.types(s1, page, typeOfVolumes)
	s.types(s1, page, "tarn user create csi --role member --for-project k8s --ttl 8760h --token-file csi.token")
	s.sh(client, "echo "+s.quiet(s1, "cat csi.token")+" >/root/csi.token")
	for _, name := range []string{"pod", "writer"} {
		program, err := os.ReadFile("testdata/" + name)
		if err != nil {
			s.t.Fatal(err)
		}
		s.quiet(client, "base64 -d >/run/"+name+" <<<"+base64.StdEncoding.EncodeToString(program))
	}
	id := s.until(s1, "tarn --project k8s -q share create pvc --type k8s --size 1 --zone s1 --wait 2>/dev/null")
	s.sh(s1, "tarn --project k8s access allow pvc 192.0.2.0/24 --wait")
	s.until(s1, "tarn check")
	return strings.TrimSpace(id)
}
