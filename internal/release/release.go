// Package release numbers tarn's releases. It is the one place that tells which release a host runs.
package release

import (
	"fmt"

	tarnv1 "tarn/proto/tarn/v1"
)

// Number identifies a release. It rises with each one: 9 is 0.9.
type Number uint32

const (
	// Unsupported stands for every release before Oldest.
	Unsupported Number = 0
	// Oldest is the oldest release whose machines take part in a cluster with this one.
	Oldest Number = 9
	// Current is the release of this build.
	Current Number = 10
)

// Of returns the release of a host's agent.
func Of(h *tarnv1.Host) Number {
	switch {
	case h.GetRelease() != 0:
		return Number(h.GetRelease())
	case h.GetCapabilities()["keeps_names"] == "true": // 0.9 reports no number, and is the first with this flag
		return 9
	}
	return Unsupported
}

// Refusal says why the named machine, whose release is older than Oldest, is refused, and what helps.
func Refusal(name string) string {
	const text = "%s runs a release before 0.9: upgrade %[1]s to 0.9 first, or stop all machines that are as old, and upgrade them"
	return fmt.Sprintf(text, name)
}

// Comparing is the first release whose agents compare a copy with its source.
const Comparing Number = 10

// IdleInstants is the first release whose copies find an instant in which idle members have no snapshot.
const IdleInstants Number = 10
