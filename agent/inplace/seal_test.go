package inplace

import (
	"os"
	"testing"
)

// A member's directory is sealed unless it lies in another member, whatever an earlier claim has said.
func TestSealFollowsTheTree(t *testing.T) {
	cfg, dir := host(t)
	if err := Seal(dir+"/probe", true); err != nil {
		t.Skip("skipped: needs root, and a file system with immutable directories:", err)
	}
	must(t, Seal(dir+"/probe", false))
	cfg.Unprivileged, cfg.Unsealed = false, func(dir string, err error) { t.Errorf("%s: %v", dir, err) }
	s, err := Open(cfg)
	outer := Place{Replica: "apps", Dataset: "tank/srv/apps", Path: dir + "/tank/srv/apps", Tree: "t"}
	inner := Place{Replica: "web", Dataset: "tank/srv/apps/web", Path: outer.Path + "/web", Tree: "t", Nested: true}
	t.Cleanup(func() { _, _ = Seal(inner.Path, false), Seal(outer.Path, false) })
	sealed := func(p Place) bool { return os.Mkdir(p.Path+"/x", 0o700) != nil || os.Remove(p.Path+"/x") != nil }
	must(t, err, cfg.Engine.Create(t.Context(), inner.Dataset, nil, true), os.MkdirAll(inner.Path, 0o755), s.Claim(t.Context(), inner))

	s, err = Open(cfg) // 0.8 has recorded every deep member as nested
	inner.Nested = false
	if must(t, err, s.Claim(t.Context(), inner)); !sealed(inner) {
		t.Error("the directory of a member below a container takes writes")
	}
	if must(t, s.Claim(t.Context(), outer)); sealed(inner) || !sealed(outer) {
		t.Errorf("the container is a member now. Sealed are the inner directory: %t, and the outer one: %t", sealed(inner), sealed(outer))
	}
}
