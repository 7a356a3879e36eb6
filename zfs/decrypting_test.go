package zfs

import "testing"

func TestDecryptingSendsNeedANewModule(t *testing.T) {
	for module, want := range map[string]bool{
		"2.1.11-1": false, "2.2.7-pve1": false, "2.2.8-1": true, "2.2.10": true, "2.3.2-2": false, "2.3.3": true, "2.4.0-1~bpo13+1": true, "": false,
		"2.1.99-1": false, "2.2.99-1": false, "2.3.99-170_g1234abcd": false, "2.3.0-rc5": false, "2.4.99-1": true,
	} {
		if got := hasSafeDecryptingSends("zfs-2.4.0-1\nzfs-kmod-" + module + "\n"); got != want {
			t.Errorf("%q: %v", module, got)
		}
	}
}
