package inquiry

import (
	"context"
	"fmt"

	"google.golang.org/protobuf/proto"

	"tarn/agent/inplace"
	"tarn/agent/inventory"
	"tarn/agent/offsite"
	tarnv1 "tarn/proto/tarn/v1"
)

// maxCopiesAnswer is the size up to which a list of copies fits into a report.
const maxCopiesAnswer = 3 << 20

// listCopies returns the datasets with states of shares on one pool or on all, except for the active replicas.
func (e *Examiner) listCopies(ctx context.Context, q *tarnv1.CopiesQuestion) (out *tarnv1.CopiesAnswer, err error) {
	local := offsite.Local{Dir: e.OffsiteDir, Engine: e.Storage}
	for _, p := range e.Layout.Pools {
		if q.GetPool() == "" || q.GetPool() == p.Name {
			local.Roots = append(local.Roots, p.Name)
		}
	}
	if local.Ledger, err = offsite.ReadLedger(local.Dir); err != nil { // other hosts have none
		return nil, err
	}
	all, away, err := local.Copies(ctx)
	out = &tarnv1.CopiesAnswer{AbsentPools: away}
	for _, c := range all {
		if inventory.KindOf(c.Dataset) == inplace.Source {
			continue
		}
		m := c.Message(q, e.Hold)
		if c.Divergent || e.Replicas.Assignment(m.GetReplicaId()).GetRole() != tarnv1.Role_ROLE_ACTIVE {
			out.Copies = append(out.Copies, m)
		}
	}
	if proto.Size(out) > maxCopiesAnswer {
		return nil, fmt.Errorf("its %d copies are too many for one answer; name one pool, as HOST#POOL", len(all))
	}
	return out, err
}
