package export

import "testing"

// A client mounts the root of a tree, and sees the children that are exported to it.
func TestKernelNFSCrossesIntoChildren(t *testing.T) {
	g := newGuest(t)
	g.pool("a")
	g.share("a/t", "/srv/t")
	g.share("a/member", "/srv/t/member")
	g.share("a/excluded", "/srv/t/excluded")
	mustApply(t, g, "/srv/t/member", exportsOf("0198f0aa-1111-7222-8333-444455557777", rule("w", "10.9.5.2", rw)), false)
	mustApply(t, g, "/srv/t", exportsOf(shareFSID, rule("w", "10.9.5.2", rw)), false)
	root := g.client(5, "vers=4.2").mustMount("/srv/t")
	if text, err := readNow(root + "/member/hello"); text != "hello\n" {
		t.Errorf("the member has %q: %v", text, err)
	}
	if _, err := readNow(root + "/excluded/hello"); err == nil {
		t.Error("a dataset without an export is served")
	}
	mustRemove(t, g, "/srv/t")
	mustRemove(t, g, "/srv/t/member")
	g.unmount("a/member")
	g.unmount("a/excluded")
}
