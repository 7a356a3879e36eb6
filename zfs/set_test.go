package zfs_test

import (
	"context"
	"os"
	"strings"
	"syscall"
	"testing"
)

// TestSetOneByOneIsNotCutShort: zfs-fuse takes one property a command. A replica that had its new
// epoch without its new role refused to go on with its demotion.
func TestSetOneByOneIsNotCutShort(t *testing.T) {
	cfg, dir := fake(t, `[ "$1" = set ] || exit 0
[ "$2" != t:b=2 ] || cat $dir/gate
echo "$2" >>$dir/done`)
	old := strings.Replace(fakeUsage, "set [-u] <property=value> ...", "set <property=value>", 1)
	ok(t, os.WriteFile(dir+"/usage", []byte(old), 0o600))
	ok(t, syscall.Mkfifo(dir+"/gate", 0o600))
	h := openWith(t, cfg)
	ctx, cancel := context.WithCancel(t.Context())
	ended := make(chan error)
	go func() { ended <- h.Set(ctx, "p/x", map[string]string{"t:a": "1", "t:b": "2", "t:c": "3"}) }()
	gate, err := os.OpenFile(dir+"/gate", os.O_WRONLY, 0) // returns when the second command runs
	cancel()
	ok(t, err)
	ok(t, gate.Close())
	ok(t, <-ended)
	if done, err := os.ReadFile(dir + "/done"); err != nil || string(done) != "t:a=1\nt:b=2\nt:c=3\n" {
		t.Errorf("set were %q: %v", done, err)
	}
}
