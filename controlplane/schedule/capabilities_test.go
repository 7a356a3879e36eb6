package schedule

import "testing"

func TestMatches(t *testing.T) {
	cases := []struct {
		have, want string
		ok         bool
	}{
		{"true", "True", true},
		{"true", "<is> True", true},
		{"1", "yes", true},
		{"false", "<is> true", false},
		{"ZFS", "zfs", true},
		{"NFS_CIFS", "<in> NFS", true},
		{"NFS", "<in> CIFS", false},
		{"ssd", "<or> hdd <or> ssd", true},
		{"tape", "<or> hdd <or> ssd", false},
		{"10", "= 5", true},
		{"4", "= 5", false},
		{"10", ">= 10", true},
		{"10", "<= 9", false},
		{"10", "== 10.0", true},
		{"10", "!= 10", false},
		{"x", ">= 1", false},
		{"b", "s== b", true},
		{"b", "s!= b", false},
		{"b", "s< c", true},
		{"b", "s>= b", true},
		{"b", "s> b", false},
		{"a,b", "b", true},
		{"a,b", "c", false},
	}
	for _, c := range cases {
		if got := matches(c.have, c.want); got != c.ok {
			t.Errorf("matches(%q, %q) = %v", c.have, c.want, got)
		}
	}
}

func TestMatchedKey(t *testing.T) {
	for key, want := range map[string]string{
		"dedupe": "dedupe", "capabilities:Dedupe": "dedupe", "vendor:x": "", "tarn:rpo": "",
		"availability_zones": "", "replication_type": "", "snapshot_support": "snapshot_support",
	} {
		if got := matchedKey(key); got != want {
			t.Errorf("matchedKey(%q) = %q, want %q", key, got, want)
		}
	}
}
