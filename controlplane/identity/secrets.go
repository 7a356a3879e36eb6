package identity

import (
	"fmt"
	"os"
	"tarn/internal/durable"
)

// Loose returns a warning for each of the files that is accessible to its group or to others. Missing
// files are skipped.
func Loose(paths ...string) (all []string) {
	for _, path := range paths {
		if info, err := os.Stat(path); err == nil && info.Mode().IsRegular() && info.Mode().Perm()&0o077 != 0 {
			all = append(all, fmt.Sprintf("%s holds a secret, and others may read it (mode %04o): chmod 600 %s", path, info.Mode().Perm(), path))
		}
	}
	return all
}

// WriteSecret atomically replaces the file at path with one of mode 0600.
func WriteSecret(path string, data []byte) error {
	return durable.Replace(path, data)
}
