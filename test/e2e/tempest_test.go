package e2e

import (
	"bytes"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"golang.org/x/sync/errgroup"

	"tarn/cmd/tarn/dev"
)

const tempestConfig = `[DEFAULT]
log_file = %[1]s/log
[oslo_concurrency]
lock_path = %[1]s
[auth]
admin_username = tempest
admin_password = %[2]s
admin_project_name = admin
admin_domain_name = Default
tempest_roles = member
[identity]
uri_v3 = %[3]s
ca_certificates_file = %[1]s/token.ca.pem
region = RegionOne
[service_available]
manila = true
[share]
catalog_type = sharev2
max_api_microversion = 2.73
default_share_type_name = default
enable_protocols = nfs
enable_ip_rules_for_protocols = nfs
capability_storage_protocol = NFS
capability_snapshot_support = true
capability_create_share_from_snapshot_support = true
run_replication_tests = true
run_multiple_share_replicas_tests = true
backend_replication_type = readable
run_manage_unmanage_tests = true
run_manage_unmanage_snapshot_tests = true
multitenancy_enabled = false
create_networks_when_multitenancy_enabled = false
suppress_errors_in_cleanup = true
build_interval = 1
build_timeout = 90
`

// tempestModules are all that test replication. Each group is one process.
var tempestModules = [][]string{
	{"test_replication", "test_replication_export_locations", "test_replication_export_locations_negative"},
	{"test_replication_negative", "admin.test_replication"},
	{"test_replication_snapshots", "admin.test_replication_actions"},
}

// tempestSkips matches the reasons for which a test does not apply.
var tempestSkips = regexp.MustCompile(`Only for multitenancy|migration tests are disabled|should be writable`)

type tempestResult struct{ Test, Verdict, Text string }

// TestTempest runs the replication tests of Manila's own suite. Exactly those fail that the manual lists.
func TestTempest(t *testing.T) {
	c := start(t, dev.Options{Servers: 1, Agents: 4, Zones: 2})
	manual, err := os.ReadFile("../../docs/internals/tempest.md")
	if err != nil {
		t.Fatal(err)
	}
	env, outputs := tempestEnv(t, c), make([][]byte, len(tempestModules))
	var group errgroup.Group
	for i, modules := range tempestModules {
		group.Go(func() (err error) {
			var stderr bytes.Buffer
			cmd := exec.CommandContext(t.Context(), "/usr/bin/python3", append([]string{"testdata/replication.py"}, modules...)...)
			cmd.Env, cmd.Stderr = env, &stderr
			if outputs[i], err = cmd.Output(); err != nil {
				return fmt.Errorf("%s: %w: %s", modules, err, &stderr)
			}
			return nil
		})
	}
	if err := group.Wait(); err != nil {
		t.Fatal(err)
	}
	counts := map[string]int{}
	for line := range bytes.Lines(bytes.Join(outputs, nil)) {
		var r tempestResult
		if err := json.Unmarshal(line, &r); err != nil {
			t.Fatalf("%v: %s", err, line)
		}
		counts[r.Verdict]++
		listed := bytes.Contains(manual, []byte("`"+r.Test+"`"))
		if listed != (r.Verdict == "failed") || r.Verdict == "skipped" && !tempestSkips.MatchString(r.Text) {
			t.Errorf("%s has %s; the manual lists it: %v\n%s", r.Test, r.Verdict, listed, r.Text)
		}
	}
	if t.Log(counts); counts["passed"] < 55 {
		t.Error("too few tests have run")
	}
}

// tempestEnv configures tempest for a cluster, and returns its environment.
func tempestEnv(t *testing.T, c *cluster) []string {
	if _, err := os.Stat("/usr/lib/python3/dist-packages/manila_tempest_tests"); err != nil && os.Getenv("TARN_REQUIRE_ALL") == "" {
		t.Skip("skipped: apt-get install tempest manila-tempest-plugin")
	}
	dir := t.TempDir()
	env := append(os.Environ(), "TARN_CONFIG="+c.ClientConfig(), "TARN_BINARY="+suite.binary, "TEMPEST_CONFIG_DIR="+dir, "TEMPEST_CONFIG=tempest.conf")
	script := `"$TARN_BINARY" share-type create default --default --snapshots >&2; "$TARN_BINARY" user create tempest --role operator --token-file "$0" >&2
		eval "$("$TARN_BINARY" user env --token-file "$0")"; echo "$OS_PASSWORD $OS_AUTH_URL"`
	cmd := exec.Command("sh", "-ec", script, filepath.Join(dir, "token"))
	cmd.Env = env
	out, err := cmd.Output()
	token, url, _ := strings.Cut(strings.TrimSpace(string(out)), " ")
	if err == nil {
		err = os.WriteFile(filepath.Join(dir, "tempest.conf"), fmt.Appendf(nil, tempestConfig, dir, token, url), 0o600)
	}
	if err != nil {
		t.Fatal(err)
	}
	return env
}
