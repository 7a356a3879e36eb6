package hostparts

import (
	"context"
	"errors"
	"log/slog"
	"net/netip"

	"tarn/agent/conf"
	"tarn/agent/gluster"
	"tarn/agent/mirror"
)

var ErrNoEngine = errors.New("needs [writable] engine = \"glusterfs\" in agent.toml: apt install glusterfs-server nfs-ganesha-gluster; tarn setup --writable")

// CheckWritable returns an error, with its remedy, unless the engine of writable shares is configured
// and can run. It needs root's rights.
func CheckWritable(ctx context.Context, cfg conf.Config) error {
	if cfg.Writable.Engine == "" {
		return ErrNoEngine
	}
	return gluster.Check(ctx)
}

// OpenEngine creates the engine in this process. dataDir is that of the agent or of the helper.
func OpenEngine(cfg conf.Config, dataDir string, dial mirror.Dialer, log *slog.Logger) (*gluster.Engine, error) {
	first, last, _ := cfg.Writable.PortRange()
	listen, _ := netip.ParseAddr(cfg.Writable.Listen) // Validate has checked both
	return gluster.New(gluster.Config{
		DataDir: dataDir, ExportHost: cfg.ExportHost, Listen: listen, FirstPort: first, LastPort: last, AnyPort: cfg.Export.AnyPort,
		Interfaces: cfg.Interfaces, Clock: cfg.Clock, Dial: dial, Logger: log,
	})
}
