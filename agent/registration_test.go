package agent

import (
	"context"
	"errors"
	"log/slog"
	"testing"

	"tarn/agent/conf"
	"tarn/agent/hostparts"
	"tarn/zfs"
)

// failingStorage tells its capabilities only while err is nil.
type failingStorage struct {
	hostparts.Storage
	err error
}

func (s *failingStorage) Capabilities(context.Context) (zfs.Capabilities, error) {
	return zfs.Capabilities{Engine: "zfs", Version: "2.3.9"}, s.err
}

func TestFeaturesWhileTheStorageFails(t *testing.T) {
	broken := errors.New("the modules are not loaded")
	engine := &failingStorage{}
	storage := &hostStorage{Storage: engine}
	cfg := Config{Storage: conf.StorageZFS, Logger: slog.New(slog.DiscardHandler)}
	for _, step := range []struct {
		err     error
		version string
	}{{broken, ""}, {nil, "2.3.9"}, {broken, "2.3.9"}} {
		engine.err = step.err
		got := storage.features(t.Context(), cfg)
		if version, has := got["storage_version"]; version != step.version || has != (version != "") {
			t.Errorf("%v: the storage's version is %q, want %q", step.err, version, step.version)
		}
		// A leader of 0.9 reads these, and assumes for example that a host without the first has no standing right.
		for _, flag := range []string{
			"standing_rights", "pledges", "in_place", "tree_past", "recovery", "recovery_check", "offers", "removal_check",
			"target_check", "keeps_names", "tarn:backup", "tarn:one_instant", "tarn:anonuid", "revert_to_snapshot_support",
		} {
			if got[flag] != "true" {
				t.Errorf("%v: %s is %q", step.err, flag, got[flag])
			}
		}
	}
}
