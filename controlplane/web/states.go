package web

import (
	"cmp"
	"slices"
	"strings"

	"tarn/internal/display"
	"tarn/internal/extraspec"
	tarnv1 "tarn/proto/tarn/v1"
)

// tone is the colour and shape of a state. A higher one is worse.
type tone int

const (
	good tone = iota
	neutral
	busy
	unknown
	warning
	critical
)

// String returns the tone's class in the style sheet.
func (t tone) String() string {
	return [...]string{"good", "neutral", "busy", "unknown", "warning", "critical"}[t]
}

// mark is a state as the pages show it: a word, with the shape and colour of its tone.
type mark struct {
	Tone tone
	Word string
}

var unknownMark = mark{unknown, "unknown"}

// mark returns a state, or its last known word if no leader answers.
func (v *visit) mark(t tone, word string) mark {
	if v.Stale && t != unknown {
		return mark{unknown, "was " + word}
	}
	return mark{t, word}
}

// statusMark returns the state for the status of a share, replica or snapshot.
func (v *visit) statusMark(s tarnv1.Status) mark {
	switch s {
	case tarnv1.Status_STATUS_AVAILABLE:
		return v.mark(good, display.Enum(s))
	case tarnv1.Status_STATUS_ERROR, tarnv1.Status_STATUS_ERROR_DELETING, tarnv1.Status_STATUS_EXTENDING_ERROR, tarnv1.Status_STATUS_SHRINKING_ERROR,
		tarnv1.Status_STATUS_SHRINKING_POSSIBLE_DATA_LOSS_ERROR, tarnv1.Status_STATUS_REVERTING_ERROR, tarnv1.Status_STATUS_MANAGE_ERROR, tarnv1.Status_STATUS_UNMANAGE_ERROR:
		return v.mark(critical, display.Enum(s))
	}
	return v.mark(busy, display.Enum(s))
}

// shareRow is a share with the states that the pages show for it.
type shareRow struct {
	*tarnv1.Share
	Title string
	// Served says whether clients can reach it, and Copied how its worst copy is.
	Served, Copied mark
	// Replicas are sorted by zone. Owner is nil if the policy hides replicas, and Worst if there is no copy.
	Replicas     []*replicaRow
	Owner, Worst *replicaRow
	// Loses describes the writes that a failover to the best copy would lose now.
	Loses string
}

// replicaRow is a replica with the states that the pages show for it.
type replicaRow struct {
	*tarnv1.Replica
	Share *shareRow
	State mark
	// Lag is empty for the active replica of a share that is not writable. Late is the lag in percent
	// of the RPO.
	Lag  string
	Late int
	// Writes is set if the replica's host reports that it takes writes.
	Writes bool
}

func (v *visit) shareRow(s *tarnv1.Share, replicas []*tarnv1.Replica) *shareRow {
	row := &shareRow{Share: s, Title: display.Printable(cmp.Or(s.GetName(), s.GetId())), Served: v.servedMark(s)}
	var copies []*replicaRow
	for _, r := range replicas {
		rr := v.replicaRow(row, r)
		row.Replicas = append(row.Replicas, rr)
		if rr.IsOwner() {
			row.Owner = rr
		} else if r.GetStatus() != tarnv1.Status_STATUS_DELETING {
			copies = append(copies, rr)
		}
	}
	slices.SortStableFunc(row.Replicas, func(a, b *replicaRow) int { return cmp.Compare(a.GetAvailabilityZone(), b.GetAvailabilityZone()) })
	slices.SortStableFunc(copies, func(a, b *replicaRow) int {
		return cmp.Or(cmp.Compare(a.State.Tone, b.State.Tone), cmp.Compare(a.Late, b.Late))
	})
	switch {
	case row.Owner == nil:
		row.Copied, row.Loses = unknownMark, "unknown"
	case len(copies) > 0:
		row.Worst = copies[len(copies)-1]
		row.Copied, row.Loses = row.Worst.State, v.failoverLoss(row, copies)
	case s.GetReplicationType() == tarnv1.ReplicationType_REPLICATION_TYPE_UNSPECIFIED || s.GetExtraSpecs()[extraspec.ReplicasKey] == "1":
		row.Copied, row.Loses = mark{neutral, "not replicated"}, noFailover
	default:
		row.Copied, row.Loses = mark{warning, "no copy"}, noFailover
	}
	return row
}

const noFailover = "(no copy can take over)"

func (v *visit) servedMark(s *tarnv1.Share) mark {
	switch state := s.GetServing().GetState(); {
	case v.Stale || state == tarnv1.ServingState_SERVING_STATE_UNSPECIFIED:
		return unknownMark
	case s.GetIsSoftDeleted():
		return mark{neutral, "deleted"}
	case state == tarnv1.ServingState_SERVING_STATE_NOT_SERVED:
		return mark{critical, "not served"}
	case s.GetStatus() != tarnv1.Status_STATUS_AVAILABLE:
		return v.statusMark(s.GetStatus())
	case state == tarnv1.ServingState_SERVING_STATE_CHANGING:
		return mark{busy, "changing"}
	}
	return mark{good, "served"}
}

// failoverLoss describes the loss of a failover to the first of copies that can take over.
func (v *visit) failoverLoss(s *shareRow, copies []*replicaRow) string {
	served := s.GetServing().GetState() != tarnv1.ServingState_SERVING_STATE_NOT_SERVED
	i := slices.IndexFunc(copies, func(r *replicaRow) bool {
		return r.GetLaunchedAt() != nil && r.GetReplicaState() != tarnv1.ReplicaState_REPLICA_STATE_ERROR && !r.GetObserved().GetHostSilent()
	})
	if i < 0 {
		return noFailover
	}
	switch o := copies[i].GetObserved(); {
	case v.Stale || o.GetLag() == nil || s.Served == unknownMark:
		return "unknown"
	case !served && o.GetHeadCreatedAt() != nil:
		return "writes after " + display.Stamp(o.GetHeadCreatedAt())
	case o.GetLagIsMinimum():
		return "at least the last " + display.Duration(o.GetLag())
	case o.GetLag().AsDuration() == 0:
		return "nothing"
	case o.GetLagBytes() > 0:
		return "the last " + display.Duration(o.GetLag()) + ", " + display.Bytes(o.GetLagBytes())
	default:
		return "the last " + display.Duration(o.GetLag())
	}
}

func (v *visit) replicaRow(s *shareRow, r *tarnv1.Replica) *replicaRow {
	row := &replicaRow{Replica: r, Share: s, Writes: !v.Stale && r.GetObserved().GetWritable()}
	lag, rpo := r.GetObserved().GetLag(), s.GetRpo().AsDuration()
	switch {
	case row.IsOwner() && s.GetMirror() == nil:
	case v.Stale || lag == nil:
		row.Lag = "unknown"
	default:
		row.Lag, row.Late = display.Lag(r), int(100*lag.AsDuration().Seconds()/max(rpo.Seconds(), 0.001))
	}
	row.State = v.replicaMark(row)
	return row
}

func (v *visit) replicaMark(r *replicaRow) mark {
	state, o := r.GetReplicaState(), r.GetObserved()
	word := cmp.Or(display.Enum(state), "active")
	switch {
	case state == tarnv1.ReplicaState_REPLICA_STATE_ERROR:
		return v.mark(critical, word)
	case r.GetStatus() != tarnv1.Status_STATUS_AVAILABLE:
		return v.statusMark(r.GetStatus())
	case v.Stale:
		return v.mark(neutral, word)
	case r.IsOwner() && !r.Writes && r.Share.Served.Tone != good:
		return mark{r.Share.Served.Tone, word + ", " + r.Share.Served.Word}
	case o.GetHostSilent():
		return mark{warning, "host silent"}
	case r.Late > 100:
		return mark{warning, "beyond RPO"}
	case o.GetError() != nil:
		return mark{warning, "failing"}
	case o.GetWaitingFor() != "":
		return mark{warning, word}
	case state == tarnv1.ReplicaState_REPLICA_STATE_OUT_OF_SYNC:
		return mark{busy, word}
	case o.GetReportedAt() == nil || r.Lag == "unknown" || o.GetLagIsMinimum():
		return unknownMark
	}
	return mark{good, word}
}

// IsOwner reports whether the replica has the right to write, or was the last to have it.
func (r *replicaRow) IsOwner() bool { return r.GetId() == r.Share.GetFencing().GetOwnerReplicaId() }

// tone returns the worse of the share's two states.
func (s *shareRow) tone() tone { return max(s.Served.Tone, s.Copied.Tone) }

// compareShares sorts the worst shares first. It ignores the lag, so that rows keep their places.
func compareShares(a, b *shareRow) int {
	return cmp.Or(cmp.Compare(max(b.tone(), neutral), max(a.tone(), neutral)), cmp.Compare(a.Title, b.Title), cmp.Compare(a.GetId(), b.GetId()))
}

// hostRow is a host with the states that the pages show for it.
type hostRow struct {
	*tarnv1.Host
	State mark
	Pools []poolRow
	// Replicas is the number of its replicas, with the noun.
	Replicas string
}

// poolRow is a pool with its health and its fill.
type poolRow struct {
	*tarnv1.Pool
	State mark
	// Fill is the used space in percent, and FillTone says whether that is a problem.
	Fill       int
	FillTone   tone
	Free, Size string
}

func (v *visit) hostRow(h *tarnv1.Host) *hostRow {
	row, word := &hostRow{Host: h, Replicas: display.Plural(int(h.GetReplicaCount()), "replica")}, display.HostState(h)
	switch {
	case h.GetState() == tarnv1.HostState_HOST_STATE_DOWN:
		row.State = v.mark(critical, word)
	case h.GetUnreachableAt() != nil || h.GetRefused() != nil:
		row.State = v.mark(warning, word)
	case h.GetLastReportAt() == nil && !v.Stale:
		row.State = unknownMark
	default:
		row.State = v.mark(good, word)
	}
	for _, p := range h.GetPools() {
		row.Pools = append(row.Pools, poolRowOf(p, row.State.Tone == good))
	}
	return row
}

// poolRowOf returns the row of a pool. reported says whether its host's figures are current.
func poolRowOf(p *tarnv1.Pool, reported bool) poolRow {
	free, total := p.GetFreeCapacityGib(), p.GetTotalCapacityGib()
	row := poolRow{Pool: p, State: mark{good, strings.ToLower(p.GetHealth())}, Free: display.Bytes(int64(free * (1 << 30))), Size: display.Bytes(int64(total * (1 << 30)))}
	if total > 0 {
		row.Fill = int(100*(total-free)/total + 0.5)
	}
	switch {
	case !reported || p.GetHealth() == "":
		row.State, row.FillTone = unknownMark, unknown
	case p.GetHealth() != "ONLINE":
		row.State.Tone, row.FillTone = critical, unknown
	case display.NearlyFull(p, free, total):
		row.State, row.FillTone = mark{warning, "nearly full"}, warning
	}
	return row
}

// problemRow is a problem with the page of its resource.
type problemRow struct {
	*tarnv1.Problem
	Mark mark
	// Link is the path of the resource's page below the site's base, or "".
	Link string
}

// problems returns the status's problems, the worst first. The banner shows that no node leads, so
// that problem is left out then.
func (v *visit) problems() (all []problemRow) {
	for _, p := range v.status.GetProblemDetails() {
		if v.Stale && p == v.NoLeader() {
			continue
		}
		out := problemRow{Problem: p, Mark: mark{warning, "warning"}}
		if p.GetSeverity() == tarnv1.Severity_SEVERITY_CRITICAL {
			out.Mark = mark{critical, "critical"}
		}
		switch on := p.GetResource(); on.GetKind() {
		case tarnv1.ResourceKind_RESOURCE_KIND_SHARE:
			out.Link = "shares/" + on.GetId()
		case tarnv1.ResourceKind_RESOURCE_KIND_REPLICA:
			out.Link = "replicas/" + on.GetId()
		case tarnv1.ResourceKind_RESOURCE_KIND_HOST, tarnv1.ResourceKind_RESOURCE_KIND_POOL:
			out.Link = "hosts/" + on.GetId()
		}
		all = append(all, out)
	}
	return all
}
