package install

import (
	"net"
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"tarn/agent/conf"
	"tarn/controlplane"
	tarnv1 "tarn/proto/tarn/v1"
)

func invitation() Invitation {
	prefix := "tarn1.my.cluster." + strings.Repeat("0", 64) + "."
	return Invitation{Host: prefix + strings.Repeat("A", 43), Node: prefix + strings.Repeat("Q", 43), Returning: "s2", Addresses: []string{"[2001:db8::1]:7400", "s3:7400"}}
}

func TestInvitationAsPeopleCopyIt(t *testing.T) {
	text := invitation().Text()
	if got, err := ParseInvitation("\ufeff " + text[:80] + "\r\n" + text[80:] + "\n"); err != nil || !reflect.DeepEqual(got, invitation()) {
		t.Errorf("in two lines: %+v, %v", got, err)
	}
	for i := range len(text) {
		if _, err := ParseInvitation(text[:i] + text[i+1:]); err == nil {
			t.Errorf("it is taken without character %d", i)
		}
	}
}

func FuzzParseInvitation(f *testing.F) {
	f.Add(invitation().Text())
	f.Fuzz(func(t *testing.T, text string) {
		if i, err := ParseInvitation(text); err == nil && (i.Host == "" || len(i.Addresses) == 0) {
			t.Errorf("%q gives %+v", text, i)
		}
	})
}

func written(t *testing.T, text string) string {
	t.Helper()
	file := filepath.Join(t.TempDir(), "file.toml")
	if err := Write(file, text, 0o644); err != nil {
		t.Fatal(err)
	}
	return file
}

func TestSetKeyLeavesTheRest(t *testing.T) {
	const rest = "# mine\r\n[gossip]\r\njoin = [\"g:1\"]\r\n"
	for _, old := range []string{"", "join=[]\r\n", "\ufeff join = [\n \"[::1]:1\", # first\n \"b:2\",\n] # nodes\n"} {
		file := written(t, old+rest)
		err := SetKey(file, "join", List([]string{"a:1"}))
		if got, _ := os.ReadFile(file); err != nil || string(got) != "join = [\"a:1\"]\n"+rest {
			t.Errorf("%q became %q: %v", old, got, err)
		}
	}
}

func TestConfigurationsAreValid(t *testing.T) {
	for _, nfs := range []string{"kernel", "ganesha", "none"} {
		s := Server{Name: "s1", Zone: "z", Address: "2001:db8::1", NFS: nfs, Node: true, Writable: nfs == "none"}
		s.Lease = NewLeases(0)
		if _, err := controlplane.LoadConfig(written(t, s.NodeConfig())); err != nil {
			t.Error(err)
		}
		text, err := s.AgentConfig(t.Context())
		cfg, invalid := conf.Load(written(t, text+"[[pool]]\nname = \"tank\"\n"))
		if err != nil || invalid != nil || cfg.Defaults().Export.Server != nfs || s.Writable != (cfg.Writable.Engine != "") {
			t.Errorf("%v, %v:\n%s", err, invalid, text)
		}
	}
}

func TestVersionsOfZFS(t *testing.T) {
	for version, want := range map[string]string{"": Note, "0.8.3-1ubuntu12": Problem, "2.0.7": Problem, "2.1.11-1+deb12u1": OK, "3.0.0-rc1": OK} {
		if got := checkVersion(version); got.Level != want {
			t.Errorf("%q: %+v", version, got)
		}
	}
}

func TestKernelsThatCountSlotsWrongly(t *testing.T) {
	for release, want := range map[string]bool{"6.1.0-40-amd64\n": true, "5.15.0": true, "6.12.122": true, "6.14.0-2-pve": false, "7.0": false, "": false} {
		if got := countsSlotsWrongly(release); got != want {
			t.Errorf("%q: %v", release, got)
		}
	}
}

func TestFirewallsThatDropForwardedPackets(t *testing.T) {
	const nft = "chain forward {\n type filter hook forward priority filter; policy drop;\n"
	for rules, want := range map[string]bool{
		nft: true, nft + `oifname "tarn*" accept`: false, "-P INPUT ACCEPT\n-P FORWARD DROP\n": true,
		"-P FORWARD DROP\n-A FORWARD -o tarn+ -j ACCEPT\n": false, "type filter hook input priority filter; policy drop;": false, "": false,
	} {
		if got := dropsForwarded(rules); got != want {
			t.Errorf("%q: %v", rules, got)
		}
	}
}

func TestPortsThatAFirewallDoesNotName(t *testing.T) {
	for rules, want := range map[string]string{
		"Status: active\n22/tcp ALLOW Anywhere\n17400/tcp ALLOW Anywhere": "7400 7410 2049",
		"Status: active\n2049,7400/tcp ALLOW Anywhere":                    "7410",
		"  services: nfs ssh\n  ports: 7400/tcp 7410/tcp":                 "",
	} {
		if got := strings.Join(unnamedPorts(rules, []string{"7400", "7410", "2049"}), " "); got != want {
			t.Errorf("%q: %q, want %q", rules, got, want)
		}
	}
}

func TestTemporaryAddresses(t *testing.T) {
	const table = "20010db8000000000000000000000002 02 40 00 00     eth0\n20010db80000000012345678abcdef01 02 40 00 01     eth0\n"
	for address, want := range map[string]bool{"2001:db8::2": false, "2001:db8::1234:5678:abcd:ef01": true, "192.0.2.1": false} {
		if got := listedAsTemporary(table, net.ParseIP(address)); got != want {
			t.Errorf("%s: %v", address, got)
		}
	}
}

func TestJoiningMachineTakesTheLeaseTimesOfTheCluster(t *testing.T) {
	want := controlplane.LeaseConfig{
		Duration: 6 * time.Second, Wait: 90 * time.Second, Renew: time.Second, Margin: 3 * time.Second, Enforcement: 2 * time.Second, Drift: 0.02,
	}
	s := Server{Name: "s2", Zone: "z", Address: "192.0.2.2", Node: true, Lease: &tarnv1.LeaseTimes{
		Duration: durationpb.New(want.Duration), Wait: durationpb.New(want.Wait), Renew: durationpb.New(want.Renew),
		Margin: durationpb.New(want.Margin), Enforcement: durationpb.New(want.Enforcement), Drift: want.Drift,
	}}
	if node, err := controlplane.LoadConfig(written(t, s.NodeConfig())); err != nil || node.Defaults().Lease != want {
		t.Errorf("%v:\n%s", err, s.NodeConfig())
	}
	text, _ := s.AgentConfig(t.Context())
	cfg, err := conf.Load(written(t, text+"[[pool]]\nname = \"tank\"\n"))
	if got := cfg.Defaults().Lease; err != nil || got.Duration != want.Duration || got.Renew != want.Renew || got.Margin != want.Margin {
		t.Errorf("%v:\n%s", err, text)
	}
}

func TestToolsOfAnotherRelease(t *testing.T) {
	for said, notes := range map[string]int{
		"zfs-2.1.5-1ubuntu6~22.04.4\nzfs-kmod-2.2.2-0ubuntu9\n": 1, "zfs-2.3.2-2\nzfs-kmod-2.3.9-0+deb13u1\n": 0, "": 0,
		"zfs-2.2.8-1\nzfs-kmod-2.2.99-1\n": 1, "zfs-2.2.99-1\nzfs-kmod-2.2.99-1\n": 0,
	} {
		if got := checkTools(said); len(got) != notes {
			t.Errorf("%q: %+v", said, got)
		}
	}
}

func TestWatchdogThatAnotherProgramHolds(t *testing.T) {
	fence := conf.FenceConfig{Class: "watchdog", Watchdog: written(t, "")}
	if got := checkFence(t.Context(), fence); got.Level != OK {
		t.Errorf("a free device: %+v", got)
	}
	held, err := os.Open(fence.Watchdog)
	if err != nil {
		t.Fatal(err)
	}
	defer held.Close()
	if got := checkFence(t.Context(), fence); got.Level != Note || !strings.Contains(got.Text, "class helper") {
		t.Errorf("a device that is open: %+v", got)
	}
}

func TestAdviceWithoutApt(t *testing.T) {
	dir := t.TempDir()
	if err := os.WriteFile(filepath.Join(dir, "rpm"), nil, 0o755); err != nil {
		t.Fatal(err)
	}
	t.Setenv("PATH", dir)
	if got := checkVersion("2.0.7").Fix; got != "dnf install zfs" || !strings.HasPrefix(Purge(), "rpm -e tarn") {
		t.Errorf("the advice is %q and %q", got, Purge())
	}
}

func TestMissingAddressMayOnlyBeDown(t *testing.T) {
	for _, f := range []Finding{lostAddress("198.51.100.1", "192.0.2.1"), CheckAddress("198.51.100.1")} {
		if vpn := strings.Index(f.Fix, "VPN"); vpn < 0 || vpn > strings.Index(f.Fix, "tarn setup --address") {
			t.Errorf("%+v", f)
		}
	}
}
