package gossip

import (
	"context"
	"errors"
	"fmt"
	"time"

	"tarn/internal/config"
)

// restartPause is the time between two attempts to start the ring.
const restartPause = 30 * time.Second

var errNoKey = errors.New("the leader has not sent the ring's key yet")

// Open reads a daemon's keys, and prepares its ring by the table [gossip]. The ring is nil without gossip. cfg has the
// other fields. With gossip.enabled, a missing or damaged key file is no error: the leader sends the keys.
func Open(table config.Gossip, cfg Config) (*KeyFile, *Ring, error) {
	file, err := OpenKeyFile(table.KeyFile)
	if err != nil && table.Enabled {
		cfg.Logger.Warn("the gossip key cannot be read, and is requested again", "err", err)
		file, err = &KeyFile{path: table.KeyFile}, nil
	}
	if err != nil || table.Bind == "" {
		return file, nil, err
	}
	cfg.Bind, cfg.Advertise, cfg.Profile = table.Bind, table.Advertise, Profile(table.Profile)
	if !table.Enabled {
		cfg.Locate = nil
	}
	switch keys := file.Keyring().Keys; {
	case len(keys) > 0:
		cfg.Key, cfg.OtherKeys = keys[0], keys[1:]
	case table.Enabled:
		cfg.AwaitsKey = true
	default:
		return nil, nil, fmt.Errorf("gossip.bind needs a key in %s", table.KeyFile)
	}
	ring, err := New(cfg)
	file.Attach(ring)
	return file, ring, err
}

// Keep is Run for a daemon, which the ring must never stop: it starts the ring again after a failure, and as soon as
// the first key arrives.
func (r *Ring) Keep(ctx context.Context) error {
	for told := ""; ctx.Err() == nil; r.pause(ctx, restartPause) {
		if err := r.Run(ctx); err != nil && !errors.Is(err, errNoKey) && err.Error() != told {
			told = err.Error()
			r.cfg.Logger.Warn("this daemon works on without gossip, and tries again; `tarn doctor` looks for the cause", "err", err)
		}
	}
	return nil
}
