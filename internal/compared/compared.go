// Package compared reads the outcome of comparing a copy with its source, for agents, nodes and clients alike.
package compared

import (
	"cmp"
	"slices"

	tarnv1 "tarn/proto/tarn/v1"
)

// MaxObjects limits Comparison.objects.
const MaxObjects = 10

// Damaged reports whether a comparison has found its copy damaged.
func Damaged(c *tarnv1.Comparison) bool {
	return c.GetResult() > tarnv1.ComparisonResult_COMPARISON_RESULT_EQUAL
}

// Distrusted reports whether a copy is not known to have the data that its snapshots stand for.
func Distrusted(c *tarnv1.Comparison) bool { return Damaged(c) || c.GetUnproven() }

// Newest returns a replica's comparison from a report that describes its dataset, or else the stored one.
func Newest(r *tarnv1.Replica, report *tarnv1.ReplicaReport) *tarnv1.Comparison {
	if report.GetDatasetGuid() != 0 {
		return report.GetComparison()
	}
	return r.GetComparison()
}

// Worst returns the comparison that stands for those of a group's copies, of which there must be one: a damaged one, an unproven
// one, one with an obstacle, or the one that was found equal longest ago.
func Worst(all []*tarnv1.Comparison) *tarnv1.Comparison {
	rank := func(c *tarnv1.Comparison) int {
		return slices.Index([]bool{Damaged(c), c.GetUnproven(), c.GetObstacle() != nil, true}, true)
	}
	return slices.MinFunc(all, func(a, b *tarnv1.Comparison) int {
		return cmp.Or(cmp.Compare(rank(a), rank(b)), a.GetEqualAt().AsTime().Compare(b.GetEqualAt().AsTime()))
	})
}
