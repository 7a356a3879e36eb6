// Package recovery decides which copies come back in a recovery, where they go, and which are left behind. It does no I/O.
package recovery

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"tarn/controlplane/gate"
	"tarn/controlplane/observe"
	"tarn/internal/cause"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/raftfsm"
)

// Input is a request, and the facts that its plan depends on.
type Input struct {
	View     *raftfsm.View
	Request  *tarnv1.RecoverSharesRequest
	From, To *tarnv1.Host
	// FromPool and ToPool are empty unless the request names them.
	FromPool, ToPool string
	// Copies are those that the host From has listed. Plan completes their labels.
	Copies []*tarnv1.StoredCopy
	Now    time.Time
	// Seen returns the last report of a host.
	Seen func(hostID string) (*observe.HostSeen, bool)
	// LeftOut returns the datasets that the active replica of a group reports as not copied. It may be nil.
	LeftOut func(owner *tarnv1.Replica) []*tarnv1.LeftOutDataset
	// CheckLost refuses unless a replica lacks its dataset or its pool. With vouched, one on a host that is down is lost, too.
	CheckLost func(s *tarnv1.Share, r *tarnv1.Replica, vouched bool) error
}

type planner struct {
	Input
	// copies are those of Input that can come back, the best of each share first.
	copies []*tarnv1.StoredCopy
	// asked has the name in its tree by which the request means a copy. It lacks those that are meant by their ids.
	asked map[*tarnv1.StoredCopy]string
}

// Plan returns the shares and groups that come back, and the copies that stay behind.
func Plan(in Input) ([]*Item, []*tarnv1.LeftCopy, error) {
	r := &planner{Input: in, asked: map[*tarnv1.StoredCopy]string{}}
	r.copies = r.usableCopies()
	if in.Request.GetList() {
		return nil, r.contents(), nil
	}
	items, err := r.choose()
	if err != nil {
		return nil, nil, err
	}
	return items, r.leftBehind(items), nil
}

func (r *planner) checkLost(s *tarnv1.Share, vouched bool) error {
	for _, rep := range r.View.ReplicasOfShare(s.GetId()) {
		if err := r.CheckLost(s, rep, vouched); err != nil {
			return err
		}
	}
	return nil
}

func stamp(t *timestamppb.Timestamp) string { return t.AsTime().Format(time.RFC3339) }

// choose returns the shares that the request names, or else all that are lost.
func (r *planner) choose() (items []*Item, err error) {
	var roots, named []*tarnv1.StoredCopy
	for _, name := range r.Request.GetNames() {
		c, err := r.named(name)
		if named = append(named, c); err != nil {
			return nil, err
		}
	}
	for _, c := range r.copies {
		if slices.Contains(named, c) && !isMemberCopy(c) || len(named) == 0 && c.GetLabel() != nil && !isMemberCopy(c) && !c.GetDivergent() && !r.isFormer(c) && c.GetRecorded() == nil {
			roots = append(roots, c)
		}
	}
	for _, c := range append(roots, named...) { // a named member joins its group if that comes back
		if slices.ContainsFunc(items, func(other *Item) bool { return other.replaces(c, len(named) > 0) }) {
			continue
		}
		item, err := r.plan(c, named)
		if err != nil && len(named) > 0 {
			return nil, err
		}
		if err == nil {
			items = append(items, item)
		}
	}
	return items, nil
}

// replaces reports whether an item has a copy, or, unless that was named, a better one of its share or its place.
func (item *Item) replaces(c *tarnv1.StoredCopy, named bool) bool {
	own := item.copies[0]
	samePlace := c.GetLabel().GetInPlace() && own.GetLabel().GetInPlace() && own.GetLabel().GetDataset() == c.GetLabel().GetDataset() && own.GetLabel().GetPath() == c.GetLabel().GetPath()
	return slices.Contains(item.copies, c) || !named && (own.GetShareId() == c.GetShareId() || samePlace)
}

// isFormer reports whether a copy was given up so long ago that it comes back only by its name.
func (r *planner) isFormer(c *tarnv1.StoredCopy) bool {
	s, _ := r.View.Share(c.GetShareId())
	return c.GetFormer() && !raftfsm.Recovering(s)
}

// named returns the best copy with a share's name or id, or a dataset's name.
func (r *planner) named(name string) (*tarnv1.StoredCopy, error) {
	var best []*tarnv1.StoredCopy // one for each share
	has := func(c *tarnv1.StoredCopy) bool {
		return slices.Contains([]string{c.GetName(), c.GetShareId(), c.GetDataset(), c.GetRecorded().GetName()}, name)
	}
	taken := slices.ContainsFunc(r.copies, func(c *tarnv1.StoredCopy) bool { return has(c) || r.nameInTree(c, name) != "" })
	for _, c := range r.copies {
		fits := has(c) || !taken && c.GetFormerDataset() == name
		if inTree := r.nameInTree(c, name); inTree != "" {
			r.asked[c], fits = inTree, true
		}
		if fits && name != "" && !slices.ContainsFunc(best, func(b *tarnv1.StoredCopy) bool { return b.GetShareId() == c.GetShareId() }) {
			best = append(best, c)
		}
	}
	switch {
	case len(best) == 0:
		return nil, &raftfsm.Error{Code: raftfsm.NotFound, Message: fmt.Sprintf("%s has no copy of %q; `tarn recover --from %[1]s` lists its copies", r.From.GetName(), name)}
	case len(best) == 1 || !r.Request.GetBeside() || r.timeDecides(best):
		return best[0], nil
	}
	var all []string
	for _, c := range best {
		all = append(all, fmt.Sprintf("%s (up to %s)", c.GetDataset(), stamp(c.GetNewestAt())))
	}
	return nil, gate.Invalid("names", "several shares were named %q; name one of their datasets: %s", name, strings.Join(all, ", "))
}

// plan decides how a copy comes back. The error says that its share is not lost, or that it lacks the state.
func (r *planner) plan(c *tarnv1.StoredCopy, named []*tarnv1.StoredCopy) (*Item, error) {
	item := &Item{RecoveredShare: &tarnv1.RecoveredShare{ShareId: c.GetShareId(), Name: c.GetName()}, copies: []*tarnv1.StoredCopy{c}, plan: r}
	item.share, _ = r.View.Share(c.GetShareId())
	owner, _ := r.View.Replica(item.share.GetFencing().GetOwnerReplicaId())
	alive := r.checkAllLost(item.share, c)
	refusal, _ := errors.AsType[*raftfsm.Error](alive)
	exists := refusal != nil && refusal.Code == raftfsm.AlreadyExists
	switch {
	case c.GetLabel() == nil || isMemberCopy(c) && !r.isBack(c) || c.GetDivergent() || !r.From.GetOffsite() || r.Request.GetInto() != "",
		r.Request.GetAt() != nil, item.IsBackup(), r.Request.GetAlone():
		item.fresh = true
	case raftfsm.Recovering(item.share) || exists && raftfsm.WasRecovered(owner, r.Now):
		item.Kind = tarnv1.RecoveryKind_RECOVERY_KIND_BEGUN
	case alive != nil && r.Request.GetBeside():
		item.fresh = true
	case exists && (owner == nil || r.CheckLost(item.share, owner, true) != nil):
		return nil, alive
	case item.share == nil:
		item.Kind = tarnv1.RecoveryKind_RECOVERY_KIND_FOUND
	default:
		item.Kind = tarnv1.RecoveryKind_RECOVERY_KIND_LOST
	}
	if alive != nil && !item.fresh && item.GetKind() != tarnv1.RecoveryKind_RECOVERY_KIND_BEGUN {
		if item.Obstacle, item.Waits = refusal.Message, !exists; exists {
			item.Obstacle = fmt.Sprintf("its active replica is lost, but not all its data at home. Promote a copy of `tarn replica list --share %s` by force, "+
				"or get the off-site one as a new share: `tarn recover %[1]s --from %s`", c.GetShareId(), r.From.GetName())
		}
	}
	if r.Request.GetAlone() && c.GetLabel().GetTree().GetContainer() {
		return nil, gate.Invalid("alone", "the top of %q is a parent dataset, which has no files", c.GetName())
	}
	if !r.account(item, named) {
		return nil, gate.Invalid("at", "%s has no such state of %q at or before %s; `tarn history SHARE` lists the states, or `tarn offsite list SHARE` on an off-site host",
			r.From.GetName(), c.GetName(), stamp(r.Request.GetAt()))
	}
	r.place(item, owner)
	if item.GetKind() != tarnv1.RecoveryKind_RECOVERY_KIND_BEGUN || r.redirects(item) {
		item.checkEncryption()
	}
	item.summarize(r.eachGoesOn(item))
	return item, nil
}

// lacksState reports whether the request has a time, and a copy no state of that.
func (r *planner) lacksState(c *tarnv1.StoredCopy) bool {
	return r.Request.GetAt() != nil && c.GetAtTime() == nil && !c.GetLabel().GetTree().GetContainer() // that has no files
}

// isBack reports whether the member of a copy has come back, or is coming, with its group.
func (r *planner) isBack(c *tarnv1.StoredCopy) bool {
	s, _ := r.View.Share(c.GetShareId())
	owner, _ := r.View.Replica(s.GetFencing().GetOwnerReplicaId())
	return !r.Request.GetBeside() && !raftfsm.Recovering(s) && raftfsm.WasRecovered(owner, r.Now)
}

// checkAllLost is checkLost for a share and its members. A share that the cluster does not know is lost unless a host
// at home has an orphan of it, or another share has its name.
func (r *planner) checkAllLost(s *tarnv1.Share, c *tarnv1.StoredCopy) error {
	if s != nil {
		for _, m := range append(r.View.MembersOf(s), s) {
			if err := r.checkLost(m, !r.Request.GetBeside()); err != nil {
				return err
			}
		}
		return nil
	}
	for h := range r.View.Hosts() {
		seen, ok := r.Seen(h.GetId())
		switch {
		case h.GetOffsite() || h.GetState() == tarnv1.HostState_HOST_STATE_DOWN && !r.Request.GetBeside():
		case !ok || !seen.OrphansTold && len(seen.LostPools) == 0:
			return gate.Refused(cause.NotReported, "", "host %s has not said whether it has the data of share %q", h.GetName(), c.GetName())
		case slices.ContainsFunc(seen.Unknown, func(u *tarnv1.UnknownReplica) bool { return u.GetShareId() == c.GetShareId() }):
			return &raftfsm.Error{Code: raftfsm.AlreadyExists, Message: fmt.Sprintf("share %q is not lost: %s has its data; see `tarn host orphans list`", c.GetName(), h.GetName())}
		}
	}
	return nil
}
