package adoption

import (
	"context"
	"errors"
	"fmt"
	"path"
	"strings"

	"tarn/agent/inventory"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/zfs"
)

// Reader reads single datasets.
type Reader interface {
	Dataset(ctx context.Context, name string) (zfs.Dataset, error)
}

// EncryptedAbove returns the nearest encrypted dataset at or above a name that is no replica, or "".
func EncryptedAbove(ctx context.Context, e Reader, name string) (string, error) {
	d, err := nearest(ctx, e, name, func(d zfs.Dataset) bool { return d.Encrypted && inventory.MarksOf(d).Replica == "" })
	return d.Name, err
}

// nearest returns the first existing dataset at or above a name that fits, or the zero Dataset.
func nearest(ctx context.Context, e Reader, name string, fits func(zfs.Dataset) bool) (zfs.Dataset, error) {
	for ; name != "." && !strings.HasPrefix(name, "/"); name = path.Dir(name) {
		if d, err := e.Dataset(ctx, name); !errors.Is(err, zfs.ErrNotExist) && (err != nil || fits(d)) {
			return d, err
		}
	}
	return zfs.Dataset{}, nil
}

// ForeseeEncryption adds to the finding about a copy how its place bears on streams that are not raw. The first one arrives
// below the base, and is encrypted like that.
func ForeseeEncryption(ctx context.Context, e Reader, base string, q *tarnv1.ManageQuestion, found *tarnv1.ManageFinding) error {
	staging, err := e.Dataset(ctx, base)
	if err != nil {
		return err
	}
	place, err := nearest(ctx, e, q.GetDataset(), func(zfs.Dataset) bool { return true })
	switch exists := place.Name == q.GetDataset() && !found.GetContainer(); {
	case err != nil || exists && place.Encrypted:
	case exists || !staging.Encrypted:
		found.UnencryptedBelow, err = EncryptedAbove(ctx, e, place.Name)
	case q.GetPoolKey() && place.EncryptionRoot != staging.EncryptionRoot && found.GetObstacle() == "":
		found.Obstacle = fmt.Sprintf("%s does not inherit the key of %s, so ZFS cannot move a copy there", place.Name, staging.EncryptionRoot)
	}
	return err
}
