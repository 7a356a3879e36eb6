package inquiry

import (
	"context"
	"fmt"
	"path"
	"slices"
	"strings"

	"tarn/agent/adoption"
	"tarn/agent/treediff"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/zfs"
)

const (
	// syncoidSync is true, false, or a list of the hosts on which syncoid copies the dataset.
	syncoidSync = "syncoid:sync"
	// maxSkips limits ManageFinding.syncoid_skips.
	maxSkips = 10
)

// addContents adds the fate of an adoption's snapshots, and the signs that it would copy more than its user wants.
func (e *Examiner) addContents(ctx context.Context, q *tarnv1.ManageQuestion, found *tarnv1.ManageFinding) (err error) {
	if q.GetSecondary() {
		return adoption.ForeseeHistory(ctx, e.Storage, q, nil, found)
	}
	root := q.GetDataset()
	c := treediff.Candidates{Members: []string{root}}
	if q.GetTree() != nil {
		if c, err = e.TreeCandidates(ctx, root, found.GetContainer(), q); err != nil {
			return fmt.Errorf("list the tree: %w", err)
		}
	}
	properties, err := e.PoolOf(root).Property(ctx, root, syncoidSync)
	if err != nil {
		return fmt.Errorf("read %s: %w", syncoidSync, err)
	}
	copied := slices.Sorted(slices.Values(slices.Concat(c.Members, c.Waiting)))
	skips := syncoidSkips(copied, properties)
	found.SyncoidSkips, found.SyncoidSkipCount = skips[:min(len(skips), maxSkips)], int32(len(skips))
	found.UnmatchedExclusions = unmatched(q.GetTree().GetExclude(), root, c.Datasets)
	return adoption.ForeseeHistory(ctx, e.Storage, q, copied, found)
}

// syncoidSkips returns the topmost of the datasets that syncoid leaves out. Parents come first in datasets.
func syncoidSkips(datasets []string, properties map[string]zfs.Properties) (all []*tarnv1.SyncoidSkip) {
	values := map[string]string{}
	for _, name := range datasets {
		value := properties[name][syncoidSync].Value
		if values[name] = value; slices.Contains([]string{"", "-", "true", values[path.Dir(name)]}, value) {
			continue
		}
		skip := &tarnv1.SyncoidSkip{Dataset: name}
		if value != "false" {
			skip.ExceptOn = strings.Split(strings.ToValidUTF8(value, "?"), ",")
		}
		all = append(all, skip)
	}
	return all
}

// unmatched returns the patterns that match none of the datasets below root.
func unmatched(patterns []string, root string, datasets []zfs.Dataset) []string {
	return slices.DeleteFunc(slices.Clone(patterns), func(pattern string) bool {
		return slices.ContainsFunc(datasets, func(d zfs.Dataset) bool {
			name, below := strings.CutPrefix(d.Name, root+"/")
			matches, _ := path.Match(pattern, name) // the control plane has checked the pattern
			return below && matches
		})
	})
}
