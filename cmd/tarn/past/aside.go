package past

import (
	"context"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"tarn/agent/naming"
	"tarn/cmd/tarn/command"
	"tarn/zfs"
)

// divergentDirs returns the directories of the divergent copies of the share with an id, the newest first.
func divergentDirs(all []zfs.Dataset, id string) (dirs []string) {
	copies := slices.DeleteFunc(slices.Clone(all), func(d zfs.Dataset) bool { return id == "" || idOf(d) != id || !isDivergent(d) })
	slices.SortFunc(copies, func(a, b zfs.Dataset) int {
		return strings.Compare(b.Local(naming.MarkSince), a.Local(naming.MarkSince))
	})
	for _, d := range copies {
		dirs = append(dirs, dirOf(d))
	}
	return dirs
}

// onlyAside is asked about a path that the share's own states lack. It returns an error that names a divergent copy which
// had the path at a time, or at any if that is zero. It returns nil if it finds none.
func (t *Tree) onlyAside(ctx context.Context, path string, at time.Time) error {
	if !within(t.own.dir, path) {
		return nil
	}
	stood := func(v Version) bool {
		return at.IsZero() || !v.First.Time.After(at) && (!v.Deleted || !v.Last.Time.Before(at))
	}
	for _, dir := range t.divergent {
		there := filepath.Join(dir, strings.TrimPrefix(path, t.own.dir))
		if slices.ContainsFunc(versionsOf(ctx, there), stood) {
			const advice = "`tarn file history %s` lists its versions there, and `tarn file restore %[1]s --to DIRECTORY` gets one"
			return command.Fail(command.ExitNotFound, "%s is only in data that were put aside, as by a revert or a failover", command.FileWord(path)).
				Next(advice, command.FileWord(there))
		}
	}
	return ctx.Err()
}

// versionsOf returns the versions of a path that the caller can read.
func versionsOf(ctx context.Context, path string) []Version {
	t, err := Open(ctx, path, nil)
	if err != nil {
		return nil
	}
	defer t.Close()           //nolint:errcheck // the next command removes what is left
	all, _ := t.Versions(ctx) // the search is only for better advice
	return all
}
