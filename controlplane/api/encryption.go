package api

import (
	"slices"

	"tarn/controlplane/schedule"
	"tarn/internal/extraspec"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/raftfsm"
)

// placeEncrypted places a replica. Data from an encrypted pool go to another such pool, if the request allows one.
func (c *core) placeEncrypted(v *raftfsm.View, wanted *schedule.Request) (schedule.Placement, error) {
	encrypts := func(ref schedule.PoolRef) bool {
		h, _ := v.Host(ref.HostID)
		return extraspec.PoolCan(h, ref.Pool, extraspec.EncryptsCapability)
	}
	fromEncrypted := wanted.Active != nil && encrypts(*wanted.Active) || slices.ContainsFunc(wanted.SnapshotPools, encrypts)
	if fromEncrypted && !extraspec.Encrypted(wanted.ExtraSpecs) {
		strict := *wanted
		strict.Avoid = func(h *tarnv1.Host, pool, zone string) string {
			if !extraspec.PoolCan(h, pool, extraspec.EncryptsCapability) {
				return "the pool is not encrypted"
			}
			if wanted.Avoid == nil {
				return ""
			}
			return wanted.Avoid(h, pool, zone)
		}
		if chosen, err := c.placer.place(&strict); err == nil {
			return chosen, nil
		}
	}
	return c.placer.place(wanted)
}
