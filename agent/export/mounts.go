package export

import (
	"errors"
	"fmt"
	"strings"

	"tarn/internal/mountpoint"
	"tarn/internal/mounts"
)

// errNotMounted means that no file system is mounted at a path.
var errNotMounted = errors.New("nothing is mounted")

// isCovered reports whether path has only the mount that stands in for a share after a boot.
func isCovered(path string) bool { return mountpoint.IsCovered(path) }

// mountedAt returns the source of the mount at path, as the kernel's mount table gives it. For ZFS
// that is the dataset's name.
func mountedAt(path string) (source string, err error) {
	table, err := mounts.Current()
	if err != nil {
		return "", err
	}
	m, ok := table.At(path)
	if !ok || mountpoint.IsCover(m) {
		return "", fmt.Errorf("%w at %s", errNotMounted, path)
	}
	return strings.ToValidUTF8(m.Source, "?"), nil
}
