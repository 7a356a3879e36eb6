package agent

import (
	"context"
	"slices"

	"google.golang.org/protobuf/types/known/timestamppb"

	"tarn/agent/pools"
	"tarn/internal/loop"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/zfs"
)

// closers keep the replicas closed that the host may not write. Each pool has its own, so that one that hangs holds up no other.
type closers []*pools.Closer

// newClosers returns none for storage that other programs cannot mount.
func newClosers(c poolsConfig, p *hostPools) (all closers) {
	storage, mountable := c.storage.Storage.(pools.Fencer)
	if !mountable {
		return nil
	}
	for _, pool := range c.host.Layout().PoolNames() {
		all = append(all, &pools.Closer{
			Storage:  storage,
			Pool:     p.inventories[pool],
			GUID:     func() zfs.GUID { return p.Prepared(pool) },
			Entitled: c.entitled,
			Closed: func(dataset string, err error) {
				if c.counters.CountFence("suspend", err); err == nil {
					c.replicas.Recheck(dataset) // the right may have come meanwhile
				}
				c.report()
			},
			Log: c.host.Logger,
		})
	}
	return all
}

func (all closers) run(ctx context.Context) error {
	var parts []func(context.Context) error
	for _, c := range all {
		parts = append(parts, c.Run)
	}
	return loop.RunAll(ctx, parts...)
}

func (all closers) closings() (list []pools.Closing) {
	for _, c := range all {
		list = append(list, c.Closings()...)
	}
	return list
}

// tell reports a replica that still takes writes. That is more urgent than a failure of the dead-man which is over.
func (all closers) tell(req *tarnv1.ReportRequest) {
	list := all.closings()
	if i := slices.IndexFunc(list, func(c pools.Closing) bool { return c.Error != "" }); i >= 0 && !req.GetFenceFailure().GetLasts() {
		why := "it is mounted writable without a right: " + list[i].Error
		req.FenceFailure = &tarnv1.FenceFailure{Dataset: list[i].Dataset, Error: why, At: timestamppb.New(list[i].At), Lasts: true}
	}
}
