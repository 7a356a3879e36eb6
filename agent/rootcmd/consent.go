package rootcmd

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"tarn/agent/conf"
	"tarn/agent/hostparts"
	"tarn/agent/inplace"
	"tarn/agent/inventory"
)

// AllowDataset records that root lets tarn keep a dataset in place, mounted at dir. With tree
// that includes all datasets below it.
func AllowDataset(cfg conf.Config, dataset, dir string, tree bool) error {
	pool, _, _ := strings.Cut(dataset, "/")
	if _, ok := cfg.Layout().Pool(pool); !ok {
		return fmt.Errorf("%s is on no pool that this host uses: give the dataset's full name first, and then its path", dataset)
	}
	return inplace.Allow(cfg.RootDir(), dataset, dir, tree)
}

// Hand is AllowDataset for an existing dataset or tree at its present mountpoint, if that needs root's consent.
// takeBack undoes it, unless it had been allowed before.
func Hand(ctx context.Context, cfg conf.Config, dataset string, tree bool) (takeBack func() error, err error) {
	takeBack = func() error { return nil }
	if cfg.Helper.Socket == "" || inplace.Handed(cfg.RootDir(), dataset, tree) {
		return takeBack, nil
	}
	storage, err := hostparts.RootStorage(cfg)
	if err != nil {
		return takeBack, err
	}
	d, err := storage.Dataset(ctx, dataset)
	if err = errors.Join(err, storage.Close()); err != nil || !tree && cfg.Helper.Adopt && !inplace.IsSystemPath(inventory.PathOf(d)) {
		return takeBack, err
	}
	if err := AllowDataset(cfg, dataset, inventory.PathOf(d), tree); err != nil {
		return takeBack, err
	}
	return func() error { return inplace.Disallow(cfg.RootDir(), dataset, tree) }, nil
}

// AllowBackup records root's consent to a backup of a dataset or a tree. takeBack restores the former consent.
func AllowBackup(cfg conf.Config, dataset string, tree, withKeys bool) (takeBack func() error, err error) {
	pool, _, _ := strings.Cut(dataset, "/")
	if _, ok := cfg.Layout().Pool(pool); !ok {
		return func() error { return nil }, fmt.Errorf("%s is on no pool that this host uses: `tarn setup --pool %s` adds it", dataset, pool)
	}
	set := func(c inplace.Consent) (inplace.Consent, error) {
		return inplace.SetConsent(cfg.RootDir(), dataset, tree, c)
	}
	former, err := set(map[bool]inplace.Consent{false: inplace.Backup, true: inplace.BackupWithKeys}[withKeys])
	takeBack = func() error { _, err := set(former); return err }
	if former == inplace.BackupWithKeys { // a repeated command does not narrow it
		err = takeBack()
	}
	return takeBack, err
}

// HandNewTree is AllowDataset for a tree that a recovery makes. Root has to allow a directory of the system by itself.
func HandNewTree(cfg conf.Config, dataset, dir string) error {
	if cfg.Helper.Socket == "" || inplace.Handed(cfg.RootDir(), dataset, true) || inplace.IsSystemPath(dir) {
		return nil
	}
	return AllowDataset(cfg, dataset, dir, true)
}
