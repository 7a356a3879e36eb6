package agent

import (
	"context"
	"sync"

	"tarn/agent/hostparts"
	"tarn/internal/extraspec"
	"tarn/zfs"
)

// poolKeys knows which pools are encrypted, as of their last preparation. Safe for concurrent use.
type poolKeys struct {
	byPool sync.Map // of poolKey
}

type poolKey struct {
	// encrypts means that the base is encrypted, and promotable that shares with tarn:pool_encryption fit.
	encrypts, promotable bool
	// unsafe means that this version of ZFS can damage a dataset that it sends decrypted.
	unsafe bool
}

// look reads the base of a pool.
func (k *poolKeys) look(ctx context.Context, storage hostparts.Storage, able zfs.Capabilities, pool, base string) error {
	if able.Engine != "openzfs" { // no other has encrypted pools
		return nil
	}
	d, err := storage.Dataset(ctx, base)
	if err == nil {
		k.byPool.Store(pool, poolKey{encrypts: d.Encrypted, promotable: d.InheritsPoolKey() && able.DecryptingSends, unsafe: !able.DecryptingSends})
	}
	return err
}

func (k *poolKeys) of(pool string) poolKey {
	stored, _ := k.byPool.Load(pool)
	key, _ := stored.(poolKey)
	return key
}

// addTo returns the capabilities of a pool with those of its encryption.
func (k poolKey) addTo(capabilities map[string]string) map[string]string {
	if !k.encrypts {
		return capabilities
	}
	if capabilities == nil {
		capabilities = map[string]string{}
	}
	capabilities[extraspec.EncryptsCapability] = "true"
	if k.unsafe {
		capabilities[extraspec.UnsafeSendsCapability] = "true"
	}
	if k.promotable {
		capabilities[extraspec.PoolEncryptionKey] = "true"
	}
	return capabilities
}
