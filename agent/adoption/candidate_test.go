package adoption

import (
	"testing"
)

func TestMountsAtBoot(t *testing.T) {
	const fstab = "# tank/old /old zfs defaults\ntank/a /a zfs defaults 0 0\r\ntank/b /b zfs ro,noauto 0 0\ntank/c\\040d /c zfs\n\n"
	for dataset, want := range map[string]bool{"tank/a": true, "tank/b": false, "tank/c d": true, "tank/old": false, "tank": false} {
		if got := mountsAtBoot(fstab, dataset); got != want {
			t.Errorf("%s: %v", dataset, got)
		}
	}
}
