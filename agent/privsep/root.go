package privsep

import (
	"fmt"
	"math"
	"strconv"

	"tarn/zfs"
)

// rootArgs encodes the arguments of verbRoot. A share's root directory belongs to its clients, so the
// helper allows any owner, and any mode without the setuid bit.

func rootArgs(dataset string, want zfs.RootDir) []string {
	return []string{
		strconv.FormatUint(uint64(want.UID), 10), strconv.FormatUint(uint64(want.GID), 10), strconv.FormatUint(uint64(want.Mode), 8), dataset,
	}
}

func (s *Server) root(args []string) error {
	dataset, want, err := s.config.Policy.rootDir(args)
	if err != nil {
		return fmt.Errorf("%w: %w", ErrRefused, err)
	}
	return zfs.SetRoot(dataset, want)
}

// rootDir parses and checks the arguments that rootArgs encodes. The dataset must be a replica.
func (p Policy) rootDir(args []string) (dataset string, want zfs.RootDir, err error) {
	if len(args) != 4 {
		return "", want, fmt.Errorf("%d arguments, four are needed", len(args))
	}
	for i, number := range []struct {
		into *uint32
		base int
		most uint64
	}{{&want.UID, 10, math.MaxUint32 - 1}, {&want.GID, 10, math.MaxUint32 - 1}, {&want.Mode, 8, 0o3777}} {
		n, err := strconv.ParseUint(args[i], number.base, 32)
		if err != nil || n > number.most {
			return "", want, fmt.Errorf("argument %.40q", args[i])
		}
		*number.into = uint32(n)
	}
	return args[3], want, p.is(kindReplica)(args[3])
}
