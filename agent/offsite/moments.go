package offsite

import (
	"slices"
	"strconv"
	"time"

	"tarn/agent/inventory"
	"tarn/agent/naming"
	"tarn/internal/asof"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/zfs"
)

// withMoments sets Moment in the copies of one pool.
func withMoments(all []Copy) []Copy {
	groups, moments := map[string][]Copy{}, map[string]time.Time{}
	members := map[string]Copy{}
	for _, c := range all {
		if c.Group() != "" && !c.Divergent {
			groups[c.Group()], members[c.ShareID] = append(groups[c.Group()], c), c
		}
	}
	forks := map[string][]fork{}
	for _, c := range all {
		if f, found := forkOf(members[c.ShareID], c); found {
			forks[f.member.Group()] = append(forks[f.member.Group()], f)
		}
	}
	for id, group := range groups {
		moments[id] = momentOf(group, forks[id])
	}
	for i, c := range all {
		if !c.Divergent {
			all[i].Moment = moments[c.Group()]
		}
	}
	return all
}

// fork is a member that has put its later states aside, after a revert or a failover at home.
type fork struct {
	member, aside Copy
	// common is the time of the last state that the member has kept, and first that of the next one.
	common, first time.Time
	// epoch is that of the states that are aside.
	epoch uint64
}

// forkOf ignores a fork within one epoch: a rollback by hand concerns no other member.
func forkOf(member, aside Copy) (f fork, found bool) {
	reason := inventory.CopyOf(aside.Dataset).GetReason()
	if reason != tarnv1.DivergentReason_DIVERGENT_REASON_FORKED && reason != tarnv1.DivergentReason_DIVERGENT_REASON_REVERT {
		return fork{}, false
	}
	isCommon := func(v zfs.Version) bool { return v.GUID.String() == aside.Local(naming.MarkBase) }
	i := slices.IndexFunc(member.States, isCommon)
	if i < 0 {
		return fork{}, false
	}
	f = fork{member: member, aside: aside, common: member.States[i].Creation, first: aside.States[0].Creation}
	f.epoch = max(member.epochAt(f.common), aside.epochAt(asof.Latest))
	return f, f.epoch < inventory.MarksOf(member.Dataset).Epoch
}

// breaks reports whether the member's state of a moment is among those that it has put aside.
func (f fork) breaks(moment time.Time, epoch uint64) bool {
	since := inventory.CopyOf(f.aside.Dataset).GetCreatedAt().AsTime()
	return !moment.Before(f.first) && moment.Before(since) && epoch <= f.epoch
}

// momentOf returns the newest moment of a group, or zero. The member that has completed a moment has its mark.
func momentOf(group []Copy, forks []fork) (moment time.Time) {
	for _, c := range group {
		moment = later(moment, c.markedMoment())
	}
	for _, f := range forks {
		moment = later(moment, f.aside.markedMoment())
	}
	var epoch uint64
	for _, c := range group {
		epoch = max(epoch, c.epochAt(moment))
	}
	if forks = slices.DeleteFunc(forks, func(f fork) bool { return !f.breaks(moment, epoch) }); len(forks) > 0 {
		return momentBefore(group, forks)
	}
	return moment
}

// momentBefore returns the time of a group's newest state before all forks. It ignores the states that a member has received
// since its fork, because the others may still lack theirs.
func momentBefore(group []Copy, forks []fork) (moment time.Time) {
	end := slices.MinFunc(forks, func(a, b fork) int { return a.first.Compare(b.first) }).first.Add(-time.Nanosecond)
	for _, c := range group {
		until := end
		for _, f := range forks {
			if f.member.ShareID == c.ShareID && f.common.Before(until) {
				until = f.common
			}
		}
		moment = later(moment, c.StateAt(until).Creation)
	}
	return moment
}

// epochAt returns the last epoch in the names of the states up to a time.
func (c Copy) epochAt(at time.Time) (last uint64) {
	for _, state := range c.States {
		if epoch, _ := naming.Position(state.Name, c.ShareID); !state.Creation.After(at) {
			last = max(last, epoch)
		}
	}
	return last
}

func (c Copy) markedMoment() time.Time {
	if at, err := strconv.ParseInt(c.Local(naming.MarkMoment), 10, 64); err == nil {
		return time.Unix(at, 0)
	}
	return time.Time{}
}

func later(a, b time.Time) time.Time {
	if b.After(a) {
		return b
	}
	return a
}
