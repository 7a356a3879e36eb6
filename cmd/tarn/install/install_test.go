package install

import (
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"testing"

	"tarn/agent"
	"tarn/controlplane"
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
		if _, err := controlplane.LoadConfig(written(t, s.NodeConfig())); err != nil {
			t.Error(err)
		}
		text, err := s.AgentConfig(t.Context())
		cfg, invalid := agent.LoadConfig(written(t, text+"[[pool]]\nname = \"tank\"\n"))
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
