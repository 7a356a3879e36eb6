// Package workerstest stands in for the workers of a host.
package workerstest

import (
	"maps"
	"slices"

	tarnv1 "tarn/proto/tarn/v1"
)

// Fixed is a workers.View of assignments, by replica, for which no worker runs.
type Fixed map[string]*tarnv1.Assignment

// Assignment implements workers.View.
func (f Fixed) Assignment(replicaID string) *tarnv1.Assignment { return f[replicaID] }

// Assignments implements workers.View.
func (f Fixed) Assignments() []*tarnv1.Assignment { return slices.Collect(maps.Values(f)) }

// Report implements workers.View.
func (Fixed) Report(string) *tarnv1.ReplicaReport { return nil }
