package zfs_test

import (
	"os"
	"os/exec"
	"strings"
	"testing"

	"tarn/zfs"
	"tarn/zfs/zfstest/realzfs"
)

// TestRevisionCountsEachChange shows what the kernel's counters see. zfs-fuse has none.
func TestRevisionCountsEachChange(t *testing.T) {
	p, ctx, dir := realzfs.NewPool(t, 256), t.Context(), t.TempDir()
	h := open(t, p)
	synced := func() zfs.Revision {
		if err := h.Sync(ctx, p.Name); err != nil {
			t.Fatal(err)
		}
		return h.Revision(p.Name)
	}
	if !realzfs.Kernel() {
		if got := synced(); got != 0 {
			t.Errorf("revision %d without counters", got)
		}
		return
	}
	for line := range strings.SplitSeq(`zfs create -o mountpoint=$DIR/a $P/a
		echo one >$DIR/a/file
		chmod 600 $DIR/a/file
		zfs snapshot $P/a@s
		zfs hold h $P/a@s
		zfs bookmark $P/a@s $P/a#b
		zfs set my:note=x $P/a
		rm $DIR/a/file
		zfs rollback $P/a@s
		mount -o remount,ro $DIR/a
		umount $DIR/a
		zfs rename $P/a $P/b
		zfs release h $P/b@s
		zfs destroy -r $P/b
		zfs create -V 8M $P/volume
		echo passphrase | zfs create -o canmount=off -o encryption=on -o keyformat=passphrase -o pbkdf2iters=100000 $P/safe
		zfs unload-key $P/safe
		echo passphrase | zfs load-key $P/safe`, "\n") {
		before := synced()
		for tries := 0; synced() != before; tries++ {
			if before = synced(); tries > 20 {
				t.Fatalf("before %s: an idle pool does not come to rest", line)
			}
		}
		cmd := exec.CommandContext(ctx, "sh", "-ec", line)
		cmd.Env = append(os.Environ(), "P="+p.Name, "DIR="+dir)
		if out, err := cmd.CombinedOutput(); err != nil {
			t.Fatalf("%s: %v: %s", line, err, out)
		}
		if synced() == before {
			t.Errorf("%s is not counted", strings.TrimSpace(line))
		}
	}
	if d, err := h.Dataset(ctx, p.Name+"/volume"); err != nil || !d.Volume {
		t.Errorf("the volume is %+v, %v", d, err)
	}
	before := synced()
	if err := realzfs.Export(p); err != nil || h.Revision(p.Name) == before {
		t.Errorf("the export is not counted: %v", err)
	}
	if err := realzfs.Import(p); err != nil {
		t.Fatal(err)
	}
}
