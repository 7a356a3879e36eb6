package agent

import (
	"cmp"
	"context"
	"strings"

	"tarn/agent/hostparts"
	"tarn/agent/workers"
	tarnv1 "tarn/proto/tarn/v1"
)

// containers finds the containers that would keep a replica open after the programs that are bound to it have stopped.
type containers struct {
	cfg      Config
	replicas workers.View
}

// unbound names those of a replica, and of the members below it.
func (c containers) unbound(ctx context.Context, replicaID string) ([]string, error) {
	top := c.replicas.Assignment(replicaID)
	if c.cfg.ListUsers != nil || top == nil {
		return nil, nil
	}
	return hostparts.OpenTargets(c.cfg).Unbound(ctx, cmp.Or(top.GetGroupReplicaId(), replicaID), c.mountpointsFrom(top))
}

func (c containers) mountpointsFrom(top *tarnv1.Assignment) []string {
	dirs := []string{c.replicas.Report(top.GetReplicaId()).GetMountpoint()}
	if top.GetGroupId() == "" {
		return dirs
	}
	for _, m := range c.replicas.Assignments() {
		below := m.GetGroupReplicaId() == top.GetReplicaId() || strings.HasPrefix(m.GetDataset(), top.GetDataset()+"/")
		if below && m.GetGroupId() == top.GetGroupId() {
			dirs = append(dirs, c.replicas.Report(m.GetReplicaId()).GetMountpoint())
		}
	}
	return dirs
}
