package rights

import (
	"log/slog"
	"net"
	"time"

	"tarn/agent/conf"
	"tarn/agent/deadman/wire"
)

// Settings are the parts of the host's configuration that bear on its rights.
type Settings struct {
	conf.Layout
	DataDir string
	// Machine identifies this machine and its current boot, and Clock returns the time since that boot.
	Machine string
	Clock   func() time.Duration
	Lease   conf.LeaseConfig
	Logger  *slog.Logger

	// The dead-man, and the three ways to start it.
	Fence          conf.FenceConfig
	Helper         conf.HelperConfig
	DeadmanCommand []string
	ConnectDeadman func() (wire.Process, net.Conn)

	// The links over which clients come.
	Interfaces               []conf.Interface
	ExportHost, ExportListen string
}
