package netns

import (
	"strings"
	"testing"

	"github.com/vishvananda/netlink"
)

// The helper allows any address within a VLAN, so a link that only claims to be one is refused.
func TestParentOutsideOfTheHostIsAVLAN(t *testing.T) {
	err := Attachment{Parent: "/run/server/net"}.addUplink(&netlink.Macvlan{}, nil)
	if err == nil || !strings.Contains(err.Error(), "not on a VLAN") {
		t.Errorf("got %v", err)
	}
}
