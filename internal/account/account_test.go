package account

import (
	"os"
	"path/filepath"
	"testing"
)

func TestUID(t *testing.T) {
	dir := t.TempDir()
	const getent = `#!/bin/sh
[ "$*" = "passwd -- only-in-ldap" ] || exit 2
echo 'only-in-ldap:*:70001:70002::/home/only-in-ldap:/bin/sh'
`
	if err := os.WriteFile(filepath.Join(dir, "getent"), []byte(getent), 0o755); err != nil {
		t.Fatal(err)
	}
	t.Setenv("PATH", dir)
	for name, want := range map[string]uint32{"root": 0, "only-in-ldap": 70001} {
		if id, err := UID(name); err != nil || id != want {
			t.Errorf("%s has id %d, want %d: %v", name, id, want, err)
		}
	}
	if id, err := UID("no-such-user"); err == nil {
		t.Errorf("an unknown user has id %d", id)
	}
}
