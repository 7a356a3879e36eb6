package install

import (
	"bytes"
	"context"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/vishvananda/netlink"

	"tarn/agent/conf"
	"tarn/controlplane"
	"tarn/zfs"
)

// CheckBackups finds a timer that fails, and has left no recent backup of the control plane.
func CheckBackups(ctx context.Context) []Finding {
	at, exists := controlplane.NewestBackup(NodeDir)
	if exists && time.Since(at) < controlplane.BackupPatience || Systemctl(ctx, "is-failed", "--quiet", "tarn-backup.service") != nil {
		return nil
	}
	return []Finding{Wrong("backup", "journalctl -e -u tarn-backup; systemctl start tarn-backup", "the control-plane backups fail, and there is none of the last two days")}
}

// CheckIntegrity finds the pools with data that cannot be read.
func CheckIntegrity(ctx context.Context, cfg conf.Config) (all []Finding) {
	for _, p := range cfg.Pools {
		status, _ := output(ctx, toolTime, "zpool", "status", p.Name) // CheckPools reports a failure
		if cfg.Storage == conf.StorageZFS && zfs.ParseIntegrity(status).DataErrors {
			all = append(all, Wrong("pool", "tarn runbook damaged data", "%s cannot read some data; see `zpool status -v %[1]s`", p.Name))
		}
	}
	return all
}

// checkMountd finds an rpc.mountd that answers the kernel by netlink. That code ignores the export option mountpoint for
// file handles (nfs-utils 2.9.1, cache_nl_process_expkey), by which clients wait for a share that is not mounted yet.
func checkMountd(ctx context.Context) []Finding {
	program, _ := os.ReadFile(tool("rpc.mountd"))                                   // checkNFS reports a missing server
	setting, _ := output(ctx, toolTime, "nfsconf", "--get", "mountd", "no-netlink") // it fails for a key that is not set
	_, unoffered := netlink.GenlFamilyGet("sunrpc")
	return mountdFindings(program, setting, unoffered == nil)
}

func mountdFindings(program []byte, noNetlink string, kernelOffers bool) []Finding {
	off := slices.Contains([]string{"1", "t", "true", "y", "yes", "on"}, strings.ToLower(strings.TrimSpace(noNetlink)))
	if off || !kernelOffers || !bytes.Contains(program, []byte("no-netlink")) {
		return nil
	}
	return []Finding{Wrong("nfs", "nfsconf --set mountd no-netlink 1; systemctl restart nfs-mountd", "rpc.mountd uses netlink, so after a boot clients may get errors in place of waiting")}
}
