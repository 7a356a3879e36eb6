package install

import "testing"

func TestMountdWithNetlink(t *testing.T) {
	newer := []byte("[-L|--no-netlink]")
	if len(mountdFindings(newer, "0\n", true)) != 1 || mountdFindings(newer, "Yes\n", true) != nil || mountdFindings(newer, "", false) != nil || mountdFindings([]byte("older"), "", true) != nil {
		t.Error("only a program and a kernel with netlink need the setting")
	}
}
