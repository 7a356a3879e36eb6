package agent

import (
	"context"
	"testing"

	"tarn/agent/hostparts"
	"tarn/internal/extraspec"
	"tarn/zfs"
)

type encryptedPool struct{ hostparts.Storage }

func (encryptedPool) Dataset(_ context.Context, name string) (zfs.Dataset, error) {
	return zfs.Dataset{Name: name, Encrypted: true, EncryptionRoot: "tank"}, nil
}

func TestEncryptedPoolTellsOfAnUnsafeZFS(t *testing.T) {
	for _, safe := range []bool{false, true} {
		var keys poolKeys
		err := keys.look(t.Context(), encryptedPool{}, zfs.Capabilities{Engine: "openzfs", DecryptingSends: safe}, "tank", "tank/tarn")
		if told := keys.of("tank").addTo(nil); err != nil || (told[extraspec.UnsafeSendsCapability] == "") != safe {
			t.Errorf("safe: %t, the pool has %v, %v", safe, told, err)
		}
	}
}
