package export

import (
	"errors"
	"fmt"
	"strings"

	"tarn/internal/mounts"
)

// errNotMounted says that a path is a directory of the file system above, if anything.
var errNotMounted = errors.New("nothing is mounted")

// mountedAt finds what is mounted at a path, in the kernel's words: of ZFS a dataset's name.
func mountedAt(path string) (source string, err error) {
	table, err := mounts.Current()
	if err != nil {
		return "", err
	}
	m, ok := table.At(path)
	if !ok {
		return "", fmt.Errorf("%w at %s", errNotMounted, path)
	}
	return strings.ToValidUTF8(m.Source, "?"), nil
}
