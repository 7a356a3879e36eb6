package local

import (
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/alecthomas/kong"

	"tarn/agent/conf"
	"tarn/cmd/tarn/command"
	"tarn/cmd/tarn/install"
	"tarn/controlplane"
	"tarn/controlplane/identity"
)

func parseSetup(t *testing.T, line string) *SetupCmd {
	t.Helper()
	c := new(SetupCmd)
	if _, err := kong.Must(c).Parse(strings.Fields(line)); err != nil {
		t.Fatalf("%s: %v", line, err)
	}
	return c
}

// wantUsage checks that err is a usage error with a text, or nil if that is "".
func wantUsage(t *testing.T, line string, err error, text string) {
	t.Helper()
	if text == "" && err == nil || text != "" && command.ExitCode(err) == command.ExitUsage && strings.Contains(err.Error(), text) {
		return
	}
	t.Errorf("%s: got %v, want %q", line, err, text)
}

// A flag that given lacks would be ignored beside --leave and the other modes.
func TestSetupKnowsEachOfItsFlags(t *testing.T) {
	for _, f := range kong.Must(new(SetupCmd)).Model.Flags {
		if f.Name == "help" || f.Name == "yes" {
			continue
		}
		line := "--" + f.Name
		if f.Target.Kind() == reflect.Int64 {
			line += " 5s"
		} else if f.Target.Kind() != reflect.Bool {
			line += " kernel"
		}
		if got := parseSetup(t, line).given(); len(got) != 1 || got[0] != "--"+f.Name {
			t.Errorf("%s gives %v", line, got)
		}
	}
}

func TestSetupRefusesFlagsThatItsModeDoesNotUse(t *testing.T) {
	for line, want := range map[string]string{
		"--leave --pool usb":                                 "--pool does not go with --leave",
		"--leave --was usb":                                  "--was does not go with --leave",
		"--invite --name s2":                                 "--name does not go with --invite",
		"--invite --dry-run":                                 "--dry-run does not go with --invite",
		"--invite --lost s2 --returning s2":                  "--returning does not go with --lost",
		"--invite --returning s2 --with-node --storage-only": "--storage-only does not go with --with-node",
		"--reclaim tank --address 192.0.2.1":                 "--address does not go with --reclaim",
		"--interface eth0 --tag front --pool usb":            "--pool does not go with --interface",
		"--node 192.0.2.1 --zone b":                          "--zone does not go with --node",
		"--pool tank --tag front":                            "--tag goes with --interface",
		"--pool tank --offsite":                              "--offsite goes with --invite or --join",
		"--leave --yes --dry-run":                            "",
		"--invite --returning s2 --with-node":                "",
		"--address 192.0.2.2 --node 192.0.2.1":               "",
		"--witness --join T --name w --zone w --nfs kernel":  "",
	} {
		wantUsage(t, line, parseSetup(t, line).checkFlags(), want)
	}
}

// newMachine returns the daemons of a server s1 with a new authority, and a token of that.
func newMachine(t *testing.T) (daemons, install.Invitation) {
	ca, err := identity.NewCA("tarn")
	if err != nil {
		t.Fatal(err)
	}
	dir := t.TempDir()
	cert, key, err := ca.IssueKey(identity.Subject{Role: identity.RoleControl, ID: "0190a6f0-0000-7000-8000-000000000001"})
	if err == nil {
		err = identity.SaveNode(dir, ca.CertPEM(), cert, key)
	}
	if err != nil {
		t.Fatal(err)
	}
	d := daemons{
		node:  &controlplane.Config{Name: "s1", Advertise: "192.0.2.1:7400", PKIDir: dir, DNSNames: []string{"a.example"}},
		agent: &conf.Config{Name: "s1", AvailabilityZone: "a", Pools: []conf.PoolConfig{{Name: "tank", ReplicationDomain: "main"}}},
	}
	d.agent.Export.Server = conf.ExportNone
	token, _, err := identity.NewToken("tarn", ca.Hash(), identity.RoleAgent, time.Now(), time.Hour)
	if err != nil {
		t.Fatal(err)
	}
	return d, install.Invitation{Host: token.Reveal()}
}

func TestSetupComparesItsFlagsWithAMachineThatIsSetUp(t *testing.T) {
	d, token := newMachine(t)
	const first = "--pool tank --name s1 --zone a --nfs none --address 192.0.2.1 --dns-name a.example --domain main --cluster tarn"
	for line, want := range map[string]string{
		first + " --new-cluster":            "",
		first + " --join T":                 "",
		"--rejoin T --pool tank":            "",
		"--address 192.0.2.9":               "",
		"--dns-name b.example":              "",
		"--name s9":                         "--name s9: this machine is set up with s1",
		"--pool usb --zone b":               "--zone b",
		"--nfs kernel":                      "--nfs kernel",
		"--cluster other":                   "--cluster other",
		"--witness":                         "--witness",
		"--pool tank --address 192.0.2.9":   "--address 192.0.2.9",
		"--rejoin T --address 192.0.2.9":    "--address 192.0.2.9",
		"--writable --address 192.0.2.9":    "--address 192.0.2.9",
		"--pool tank --dns-name b.example":  "--dns-name b.example",
		"--rejoin T --pool usb":             "--pool usb",
		"--rejoin T --pool tank --domain b": "--pool tank",
	} {
		wantUsage(t, line, parseSetup(t, line).checkPresent(d, token), want)
	}
	_, foreign := newMachine(t)
	wantUsage(t, "a foreign token", parseSetup(t, "--join T --pool tank").checkPresent(d, foreign), "another authority")
}

func TestSetupComparesItsFlagsWithTheToken(t *testing.T) {
	_, token := newMachine(t)
	token.Returning = "s2"
	for line, want := range map[string]string{
		"--rejoin T --name s2 --cluster tarn": "",
		"--rejoin T --name s3":                "the token is for host s2",
		"--join T --cluster other":            "the token is for cluster tarn",
	} {
		wantUsage(t, line, parseSetup(t, line).checkToken(token), want)
	}
}
