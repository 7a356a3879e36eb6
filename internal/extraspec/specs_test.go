package extraspec

import (
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	tarnv1 "tarn/proto/tarn/v1"
)

func TestValidateExtraSpecs(t *testing.T) {
	cases := []struct {
		key, value string
		rule       string // "" is valid
	}{
		{"replication_type", "readable", ""},
		{"replication_type", "Readable", "writable, readable or dr"},
		{"snapshot_support", "<is> True", ""},
		{"snapshot_support", "maybe", "boolean"},
		{"availability_zones", "z1, z2", ""},
		{"availability_zones", " , ", "list of zones"},
		{"provisioning:min_share_size", "0", "1 or more"},
		{"provisioning:max_share_size", "12", ""},
		{"provisioning:max_share_size", "1.5", "1 or more"},
		{"tarn:rpo", "10s", ""},
		{"tarn:rpo", "999ms", "from 1s to 24h"},
		{"tarn:rpo", "25h", "from 1s to 24h"},
		{"tarn:rpo", "ten", "from 1s to 24h"},
		{"tarn:rate_limit", "50M", ""},
		{"tarn:rate_limit", "0", ""},
		{"tarn:rate_limit", "-1", "bytes per second"},
		{"tarn:rate_limit", "9223372036854775807G", "bytes per second"},
		{"tarn:rate_limit", "M", "bytes per second"},
		{"tarn:keep", "1h:all,24h:1h,30d:1d", ""},
		{"tarn:keep", "24h:1h,1h:all", "must grow"},
		{"tarn:keep", "1h", "AGE:DISTANCE"},
		{"tarn:squash", "none", ""},
		{"tarn:squash", "root_squash", "none, root or all"},
		{"tarn:rop", "10s", "tarn:auto_failover, tarn:backup, tarn:copy_key, tarn:encryption, tarn:fsid_on_loss, tarn:group, tarn:inherit_access, tarn:keep, tarn:lock_grace, tarn:mode, tarn:on_isolation, tarn:one_instant, tarn:owner, tarn:pool_encryption, tarn:quota, tarn:rate_limit, tarn:repair_after, tarn:replicas, tarn:rpo, tarn:squash"},
		{"tarn:repair_after", "59s", "at least 1m"}, {"tarn:repair_after", "30", "such as 30m"}, {"tarn:repair_after", "2d", ""}, {"tarn:repair_after", "Never", ""},
		{"tarn:verify", "59m", "at least 1h"}, {"tarn:verify", "30", "such as 30d"}, {"tarn:verify", "2w", ""}, {"tarn:verify", "Off", ""},
		{"tarn:owner", "1000", ""},
		{"tarn:owner", "alice", "number of a user"},
		{"tarn:owner", "4294967295", "number of a user"},
		{"tarn:group", "-1", "number of a user or group"},
		{"tarn:mode", "0770", ""},
		{"tarn:mode", "2775", ""},
		{"tarn:mode", "4755", "octal digits"},
		{"tarn:mode", "0o770", "octal digits"},
		{"tarn:mode", "7", "octal digits"},
		{"tarn:mode", "780", "octal digits"},
		{"tarn:mode", "u+rwx", "octal digits"},
		{"tarn:auto_failover", "30s", "needs replication_type"},
		{"tarn:auto_failover", "on", "from 1s to 24h"},
		{"tarn:auto_failover", "0s", "leave the key out"},
		{"tarn:fsid_on_loss", "keep", ""},
		{"tarn:fsid_on_loss", "break", ""},
		{"tarn:fsid_on_loss", "new", "break or keep"},
		{"tarn:encryption", "on", ""},
		{"tarn:backup", "off", ""},
		{"tarn:backup", "on", "needs replication_type dr"},
		{"tarn:encryption", "aes", "boolean"},
		{"tarn:keep", "24h:1h,30d:90m", ""},
		{"tarn:keep", "7d:1d,4w:1w,12mo:1mo,5Y:1y", ""},
		{"tarn:keep", "6m:1d", ""},
		{"tarn:keep", "6M:1d", "minutes or months"},
		{"tarn:keep", "101y:1y", "AGE:DISTANCE"},
		{"tarn:keep", "24h:1h,claim:autosnap_,claim:zrepl_", ""},
		{"tarn:keep", "claim:autosnap_", "at least one"},
		{"tarn:keep", "24h:1h,claim:ta", "tarn's own"},
		{"tarn:keep", "24h:1h,claim:tarn-user-", "tarn's own"},
		{"tarn:keep", "24h:1h,claim:", "2 to 64"},
		{"tarn:keep", "24h:1h,claim:a/b", "letters, digits"},
		{"tarn:keep", "1h:all,0s:all", "AGE:DISTANCE"},
		{"vendor:thing", "x", ""},
		{"Tarn:Encryption", "true", "tarn:encryption is meant"},
		{"Replication_Type", "readable", "replication_type is meant"},
		{"TARN:crypt", "true", "the keys of tarn are"},
		{"capabilities:SSD", "true", ""},
		{"ssd", "true", ""},
		{"bad key", "x", "1 to 255 letters"},
		{strings.Repeat("k", 256), "x", "1 to 255 letters"},
		{"empty", "", "1 to 255 bytes"},
		{"long", strings.Repeat("v", 256), "1 to 255 bytes"},
	}
	for _, c := range cases {
		v := Validate(map[string]string{"driver_handles_share_servers": "false", c.key: c.value})
		switch {
		case c.rule == "" && len(v) > 0:
			t.Errorf("%s=%s: refused: %v", c.key, c.value, v)
		case c.rule != "" && (len(v) != 1 || !strings.Contains(v[0].GetRule(), c.rule)):
			t.Errorf("%s=%s: got %v, want %q", c.key, c.value, v, c.rule)
		}
	}
	if v := Validate(nil); len(v) != 1 || v[0].GetField() != "extra_specs.driver_handles_share_servers" {
		t.Errorf("no specs: got %v", v)
	}
}

func TestParseSpecs(t *testing.T) {
	got, err := Parse(map[string]string{
		"driver_handles_share_servers": "False", "replication_type": "dr", "snapshot_support": "true",
		"availability_zones": "a,b", "provisioning:min_share_size": "2", "tarn:rpo": "10s", "tarn:rate_limit": "2k", "tarn:squash": "all",
		"tarn:keep": "1h:all,1d:1h", "tarn:encryption": "on", "tarn:auto_failover": "30s", "tarn:fsid_on_loss": "keep",
		"tarn:owner": "1000", "tarn:group": "0100", "tarn:mode": "2770",
	})
	want := Specs{
		ReplicationType: tarnv1.ReplicationType_REPLICATION_TYPE_DR, SnapshotSupport: true,
		AvailabilityZones: []string{"a", "b"}, MinShareSizeGiB: 2, RPO: 10 * time.Second, RateLimitBytesPerSecond: 2048, Squash: tarnv1.Squash_SQUASH_ALL, Encryption: true,
		Keep:         KeepPolicy{Rules: []KeepRule{{For: time.Hour}, {For: 24 * time.Hour, Every: time.Hour}}},
		AutoFailover: 30 * time.Second, KeepFsidOnLoss: true,
		Owner: 1000, Group: 100, Mode: 0o2770,
	}
	if diff := cmp.Diff(want, got); err != nil || diff != "" {
		t.Errorf("%v %s", err, diff)
	}
	if d, _ := Parse(map[string]string{"driver_handles_share_servers": "0"}); d.RPO != time.Minute || d.Mode != 0o777 || d.Owner != 0 || d.Group != 0 {
		t.Errorf("defaults: RPO %v, root directory of %d:%d with mode %o; want one minute and 0:0 0777", d.RPO, d.Owner, d.Group, d.Mode)
	}
	v := Validate(map[string]string{ServersKey: "false", EncryptionKey: "on", FromSnapshotKey: "true"})
	if len(v) != 1 || v[0].GetField() != "extra_specs."+EncryptionKey {
		t.Errorf("clones of encrypted shares: got %v", v)
	}
	_, err = Parse(map[string]string{"provisioning:min_share_size": "9", "provisioning:max_share_size": "3"})
	if err == nil || !strings.Contains(err.Error(), "and 1 more") {
		t.Errorf("got %v, want two violations", err)
	}
}

func FuzzValidateExtraSpecs(f *testing.F) {
	f.Add("tarn:rpo", "10s")
	f.Add("tarn:keep", "1h:all")
	f.Add("tarn:rate_limit", "5G")
	f.Add("\xff", "<is>")
	f.Fuzz(func(t *testing.T, key, value string) {
		specs := map[string]string{ServersKey: "false", key: value}
		parsed, err := Parse(specs)
		if (err == nil) != (len(Validate(specs)) == 0) {
			t.Fatal("Parse and Validate disagree")
		}
		if err == nil && (parsed.RPO < MinRPO || parsed.RPO > MaxRPO || parsed.RateLimitBytesPerSecond < 0) {
			t.Fatalf("out of range: %+v", parsed)
		}
	})
}

// TestEveryKeyIsDocumented reads the document, so that a new key cannot be forgotten.
func TestEveryKeyIsDocumented(t *testing.T) {
	doc := readDoc(t, "../../docs/reference/share-types.md")
	var keys []string
	for key := range (&Specs{}).readers() {
		keys = append(keys, key)
	}
	slices.Sort(keys)
	for _, key := range keys {
		if !strings.Contains(doc, "`"+key+"`") {
			t.Errorf("docs/reference/share-types.md does not describe %s", key)
		}
	}
}

func readDoc(t *testing.T, path string) string {
	t.Helper()
	b, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	return string(b)
}
