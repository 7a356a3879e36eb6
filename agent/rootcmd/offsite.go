package rootcmd

import (
	"tarn/agent/conf"
	"tarn/agent/hostparts"
	"tarn/agent/offsite"
)

// OffsiteLedger reads the records of an off-site host.
func OffsiteLedger(cfg conf.Config) (*offsite.Ledger, error) {
	return offsite.ReadLedger(cfg.OffsiteDir())
}

// OpenOffsite gives root the copies on an off-site host. Call done afterwards.
func OpenOffsite(cfg conf.Config) (local offsite.Local, done func() error, err error) {
	local.Dir = cfg.OffsiteDir()
	for _, p := range cfg.Pools {
		local.Roots = append(local.Roots, cfg.Layout().Root(p.Name))
	}
	if local.Ledger, err = offsite.ReadLedger(local.Dir); err != nil {
		return local, nil, err
	}
	storage, err := hostparts.RootStorage(cfg)
	if err != nil {
		return local, nil, err
	}
	local.Engine = storage
	return local, storage.Close, nil
}
