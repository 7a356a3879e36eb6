package retention

import (
	"context"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"tarn/agent/inventory"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/zfs"
)

// maxVerdicts limits the number of snapshots in a preview, which keeps it below 1 MiB.
const maxVerdicts = 4096

// Reclaimer is storage that can predict how much space destroying snapshots would free.
type Reclaimer interface {
	// Reclaimable returns the bytes that destroying exactly these snapshots of a dataset would free.
	Reclaimable(ctx context.Context, dataset string, names ...string) (int64, error)
}

// Preview returns the result of a dry run of retention under the policy of q. It changes nothing. seen has the
// whole pool, since a user's clone may be anywhere.
func (p *Pruner) Preview(ctx context.Context, a *tarnv1.Assignment, q *tarnv1.RetentionQuestion, seen *inventory.View) (*tarnv1.RetentionPreview, error) {
	p.mu.Lock()
	last := p.last
	p.mu.Unlock()
	versions, err := new(inventory.Catalog).Read(ctx, p.cfg.Engine, p.cfg.Dataset) // bypass the shared catalog: the worker may be replacing the dataset
	if err != nil {
		return nil, err
	}
	held, err := listHolds(ctx, p.cfg.Engine, versions, nil)
	if err != nil {
		return nil, err
	}
	in := p.inputFromQuestion(a, q, versions, seen.Clones(p.cfg.Dataset))
	in.unknown, in.stuck = last.unknown, last.stuck
	in.tags, in.late = p.byName(versions, held)
	out := in.preview()
	if !last.at.IsZero() {
		out.LastRunAt = timestamppb.New(last.at)
	}
	out.FreedBytes = p.reclaimable(ctx, in.decide().destroy)
	return out, nil
}

// inputFromQuestion is inputFromAssignment under the policy of q. A policy that is tried will outlast any doubt
// about the clock, so the wall clock counts for it.
func (p *Pruner) inputFromQuestion(a *tarnv1.Assignment, q *tarnv1.RetentionQuestion, versions zfs.History, clones map[string][]string) input {
	a, now := proto.CloneOf(a), p.now(versions)
	if a.Keep = q.GetKeep(); q.GetTried() {
		a.KeepsEarlier, a.KeepsEarlierUntil, now = false, nil, time.Now()
	}
	return p.inputFromAssignment(a, versions, clones, now)
}

// Count returns the number of the snapshots among the dataset's versions, and how many of them would go.
// Unless q is a trial, the assigned policy counts. It makes no call to the storage, so that it serves for all
// members of a group.
func (p *Pruner) Count(a *tarnv1.Assignment, q *tarnv1.RetentionQuestion, versions zfs.History, seen *inventory.View) (total, going int) {
	if !q.GetTried() {
		q = &tarnv1.RetentionQuestion{Keep: a.GetKeep()}
	}
	v := p.inputFromQuestion(a, q, versions, seen.Clones(p.cfg.Dataset)).decide()
	return len(v.judged), len(v.destroy)
}

// reclaimable returns the bytes that destroying list would free, or -1 if the storage cannot predict
// it.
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

// preview converts the result of decide to its API message. It is a pure function.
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

// maxDetail is the length in bytes to which a detail is cut, so that the control plane accepts it.
const maxDetail = 250

// shorten returns s as one line of about maxDetail bytes at most.
func shorten(s string) string {
	if s = strings.Join(strings.Fields(s), " "); len(s) <= maxDetail {
		return s
	}
	return strings.ToValidUTF8(s[:maxDetail], "") + "..."
}

// Retained summarizes the snapshots of one replica at a retention run, for metrics.
type Retained struct {
	// At is the time of the run.
	At time.Time
	// Total counts all snapshots that the run found, regardless of owner. First is the creation time
	// of the oldest.
	Total int
	First time.Time
	// Keep is the age beyond which the policy keeps nothing; 0 without one.
	Keep time.Duration
	// Oldest is the creation time of the oldest snapshot that the policy keeps or that is overdue, or
	// zero if there is none. The snapshot that represents the state at the policy's horizon counts as
	// taken at the horizon, even if the share was last written long before.
	Oldest time.Time
	// Overdue counts the expired snapshots that stay because they are held or cloned, or because the
	// storage refused to destroy them.
	Overdue int
	// Waiting counts the states that only a former policy keeps.
	Waiting int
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
		if len(j.reasons) > 0 && j.reasons[0].kind == whyFormer {
			r.Waiting++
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
