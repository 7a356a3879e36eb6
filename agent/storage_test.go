package agent

import (
	"log/slog"
	"strings"
	"testing"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/testutil"

	"tarn/agent/conf"
	"tarn/metrics"
	"tarn/zfs"
)

// TestEnginesCountTheirOperations holds the released labels. A name that no dataset can have
// fails each operation before it needs ZFS.
func TestEnginesCountTheirOperations(t *testing.T) {
	for _, engine := range []string{conf.StorageDir, conf.StorageZFS} {
		counters := metrics.NewAgent(prometheus.NewRegistry())
		cfg := Config{Storage: engine, Pools: []conf.PoolConfig{{Name: "tank", Path: t.TempDir()}}, Logger: slog.New(slog.DiscardHandler)}
		s, err := openStorage(cfg, nil, counters)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = s.Close() })
		ctx, bad := t.Context(), "no*dataset"
		for op, err := range map[string]error{
			"create": s.Create(ctx, bad, nil, false), "destroy": s.Destroy(ctx, bad), "rename": s.Rename(ctx, bad, bad),
			"clone": s.Clone(ctx, bad, bad, nil), "load_key": s.LoadKey(ctx, bad, ""), "promote": s.Promote(ctx, bad),
			"set": s.Set(ctx, bad, nil), "mount": s.Mount(ctx, bad), "unmount": s.Unmount(ctx, bad, false),
			"set_root": s.SetRoot(ctx, bad, zfs.RootDir{}), "snapshot": s.Snapshot(ctx, bad),
			"destroy_snapshots": s.DestroySnapshots(ctx, bad, bad), "hold": s.Hold(ctx, "tag", bad), "release": s.Release(ctx, "tag", bad),
			"receive": s.Receive(ctx, zfs.ReceiveRequest{Target: bad}, strings.NewReader("")), "abort_receive": s.AbortReceive(ctx, bad),
			"get": errorOf(s.Dataset(ctx, bad)), "list": errorOf(s.Datasets(ctx, bad)), "versions": errorOf(s.Versions(ctx, bad)),
			"versions_below": errorOf(s.VersionsBelow(ctx, bad)), "named": errorOf(s.Named(ctx, bad)),
			"send": errorOf(s.Send(ctx, zfs.SendRequest{Dataset: bad})), "reclaimable": errorOf(s.Reclaimable(ctx, bad, bad)),
		} {
			if n := testutil.ToFloat64(counters.StorageCommands.WithLabelValues(op, "failed")); err == nil || n != 1 {
				t.Errorf("%s: %s is counted %v times as failed, with the error %v", engine, op, n, err)
			}
		}
		if engine != conf.StorageDir {
			continue
		}
		// The embedded storage lists a dataset to find a name.
		if _, err := s.Named(ctx, "tank@a"); err != nil || testutil.ToFloat64(counters.StorageCommands.WithLabelValues("versions", "ok")) != 0 {
			t.Errorf("a part of an operation is counted: %v", err)
		}
	}
}

func errorOf[T any](_ T, err error) error { return err }
