package retention

import (
	"context"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"tarn/agent/catalog"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/zfs"
)

// maxVerdicts bounds one preview; with a name each it stays below a mebibyte.
const maxVerdicts = 4096

// Reclaimer is storage that can tell beforehand what destroying snapshots frees.
type Reclaimer interface {
	// Reclaimable is the bytes that destroying exactly these snapshots of a dataset would free.
	Reclaimable(ctx context.Context, dataset string, names ...string) (int64, error)
}

// Preview tells what retention would do under another policy, were it to run now. It
// changes nothing.
func (p *Pruner) Preview(ctx context.Context, a *tarnv1.Assignment, keep *tarnv1.KeepPolicy) (*tarnv1.RetentionPreview, error) {
	p.mu.Lock()
	last := p.last
	p.mu.Unlock()
	versions, err := new(catalog.Catalog).Read(ctx, p.cfg.Engine, p.cfg.Dataset) // the worker may be replacing the dataset
	if err != nil {
		return nil, err
	}
	below, err := datasetsBelow(ctx, p.cfg.Engine, p.cfg.Root)
	if err != nil {
		return nil, err
	}
	held, err := listHolds(ctx, p.cfg.Engine, versions, nil)
	if err != nil {
		return nil, err
	}
	in := p.assigned(a, versions, Listing{clones: clonesAmong(below)}.clonesOf(p.cfg.Dataset), policyOf(keep))
	in.unknown, in.stuck = last.unknown, last.stuck
	in.tags, in.late = p.byName(versions, held)
	out := in.preview()
	if !last.at.IsZero() {
		out.LastRunAt = timestamppb.New(last.at)
	}
	out.FreedBytes = p.reclaimable(ctx, in.decide().destroy)
	return out, nil
}

// reclaimable is what would become free; -1 where nobody can tell.
func (p *Pruner) reclaimable(ctx context.Context, list []zfs.Version) int64 {
	if len(list) == 0 {
		return 0
	}
	r, ok := p.cfg.Engine.(Reclaimer)
	if !ok {
		return -1
	}
	var names []string
	for _, v := range list {
		names = append(names, v.Name)
	}
	n, err := r.Reclaimable(ctx, p.cfg.Dataset, names...)
	if err != nil {
		return -1
	}
	return n
}

// preview tells what decide says. It is pure.
func (in input) preview() *tarnv1.RetentionPreview {
	judged := in.decide().judged
	p := &tarnv1.RetentionPreview{Keep: in.policy.text(), AsOf: timestamppb.New(in.now), Total: int32(len(judged))}
	for i, j := range judged {
		if len(j.reasons) == 0 {
			p.Going++
		}
		if len(judged)-i > maxVerdicts {
			continue
		}
		v := &tarnv1.RetentionVerdict{Name: j.of.Name, Guid: uint64(j.of.GUID), Goes: len(j.reasons) == 0}
		if !j.of.Creation.IsZero() {
			v.CreatedAt = timestamppb.New(j.of.Creation)
		}
		for _, r := range j.reasons {
			v.Causes = append(v.Causes, &tarnv1.RetentionCause{Reason: r.kind, Detail: shorten(r.detail)})
		}
		p.Snapshots = append(p.Snapshots, v)
	}
	return p
}

// maxDetail is what the control plane takes of a text, in bytes.
const maxDetail = 250

func shorten(s string) string {
	if len(s) <= maxDetail {
		return s
	}
	return strings.ToValidUTF8(s[:maxDetail], "") + "..."
}

// Retained is what retention left on one replica.
type Retained struct {
	// At is when it ran.
	At time.Time
	// Total are the snapshots that it found, whoever they belong to; First is when the
	// oldest was taken.
	Total int
	First time.Time
	// Keep is the age beyond which the policy keeps nothing; 0 without one.
	Keep time.Duration
	// Oldest is when the oldest snapshot was taken that is here for the policy's sake or
	// should not be here any more; zero if there is none. The state at the policy's horizon
	// counts as taken then, however long before that the share was last written.
	Oldest time.Time
	// Overdue counts the latter: held or cloned by others, or refused by the storage.
	Overdue int
}

// retained sums up a run for metrics.
func retained(in input, v verdict, at time.Time) Retained {
	r := Retained{At: at, Keep: in.policy.horizon(), Total: len(v.judged)}
	for _, j := range v.judged {
		if r.First.IsZero() || j.of.Creation.Before(r.First) {
			r.First = j.of.Creation
		}
		aged := len(j.reasons) > 0 && j.reasons[0].kind == whyPolicy
		if j.overdue {
			r.Overdue++
		}
		taken := j.of.Creation
		if horizon := in.now.Add(-r.Keep); aged && taken.Before(horizon) {
			taken = horizon
		}
		if (j.overdue || aged) && (r.Oldest.IsZero() || taken.Before(r.Oldest)) {
			r.Oldest = taken
		}
	}
	return r
}
