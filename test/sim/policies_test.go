package sim

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	tarnv1 "tarn/proto/tarn/v1"
)

// graceTime is how long a policy goes on protecting its states after it was replaced.
const graceTime = 24 * time.Hour

// rule keeps the state at each multiple of distance, as far back as age. With the distance 0 it keeps every state.
// With a prefix it keeps instead all snapshots with such a name.
type rule struct {
	age, distance time.Duration
	prefix        string
}

func (r rule) String() string {
	if r.prefix != "" {
		return "keep:" + r.prefix
	}
	return fmt.Sprint(r.age, ":", r.distance)
}

// parsePolicy reads the policies of the simulation, whose times are in the units of Go.
func parsePolicy(text string) (rules []rule) {
	for part := range strings.SplitSeq(text, ",") {
		if prefix, ok := strings.CutPrefix(part, "keep:"); ok {
			rules = append(rules, rule{prefix: prefix})
		} else if age, distance, ok := strings.Cut(part, ":"); ok {
			var r rule
			r.age, _ = time.ParseDuration(age)
			r.distance, _ = time.ParseDuration(distance)
			rules = append(rules, r)
		}
	}
	return rules
}

// slotOf returns the first boundary at or after a time in whole seconds.
func (r rule) slotOf(t time.Time) time.Time {
	seconds := int64(r.distance.Seconds())
	return time.Unix((t.Unix()+seconds-1)/seconds*seconds, 0)
}

// keeps reports whether a state is the newest one at a boundary that is not about to be too old.
func (r rule) keeps(h *holding) bool {
	if h.foreign && h.madeOn == (place{}) { // taken on a copy, so it has no files of its own
		return false
	}
	if r.prefix != "" {
		return strings.HasPrefix(h.name, r.prefix)
	}
	oldest := time.Now().Add(-r.age + 2*time.Second)
	if h.foreign && h.creation.Before(oldest) { // it stands for no boundary after its own age
		return false
	}
	if r.distance == 0 {
		return h.next.After(oldest)
	}
	boundary := r.slotOf(h.creation)
	if boundary.Before(oldest) {
		boundary = r.slotOf(oldest)
	}
	return boundary.Before(h.next)
}

// policy is one that a replica has, or has had.
type policy struct {
	text  string
	rules []rule
	// since is when the log got it, and ended when it was replaced.
	since, ended time.Time
	// known has the hosts that certainly know it, and learned is when the last of them was added.
	known   map[*machine]bool
	learned time.Time
}

// notePolicies follows the policy of each replica in the log.
func (o *oracle) notePolicies() {
	for r := range o.log.Replicas() {
		o.history.localCopies[r.GetId()] = r.GetOffsite().GetLocal()
		o.history.wereLocal[r.GetId()] = o.history.wereLocal[r.GetId()] || r.GetOffsite().GetLocal()
		share, _ := o.log.Share(r.GetShareId())
		if !slices.Contains(share.GetOwnSpecKeys(), "tarn:keep") {
			share, _ = o.log.Share(o.groupOf(r.GetShareId()))
		}
		text, all := cmp.Or(r.GetKeep(), share.GetExtraSpecs()["tarn:keep"]), o.history.policies[r.GetId()]
		if len(all) == 0 || all[len(all)-1].text != text {
			for _, former := range all {
				former.ended = cmp.Or(former.ended, time.Now())
			}
			if len(all) > 0 { // the heirs of a removed replica have only the share's policies to go by
				o.history.inherited = slices.DeleteFunc(o.history.inherited, func(h *holding) bool { return h.in.share == r.GetShareId() && !o.isUsers(h) })
			}
			// A host learns of a replica together with its first policy.
			known := map[*machine]bool{o.hostOf(r): len(all) == 0}
			all = append(all, &policy{text: text, rules: parsePolicy(text), since: time.Now(), known: known})
			o.history.policies[r.GetId()] = all
		}
		present := all[len(all)-1]
		for _, m := range o.w.hosts {
			if o.service.hasHeard(m, present.since) && o.service.hosts[m].led.lasts(admissionTime) { // it may wait to be admitted
				if !present.known[m] {
					present.known[m], present.learned = true, time.Now()
				}
			}
		}
	}
}

func (o *oracle) policyOf(r *tarnv1.Replica) *policy {
	all := o.history.policies[r.GetId()]
	return all[len(all)-1]
}

// rulesThatKeep returns the rules that protect a state where it is. A former policy counts for a day, unless an operator has
// given --now or its pool was short of space; off-site it counts for the hold time in any case.
func (o *oracle) rulesThatKeep(h *holding) (rules []rule) {
	grace, host := graceTime, h.in.machine.host
	if o.orders.has(endGrace, o.groupOf(h.in.share)) || host.wasFull || h.heirWasFull || o.voidedLog != nil {
		grace = o.holdOf(h.in)
	}
	for _, p := range o.history.policies[h.in.replica] {
		if p.known[h.in.machine] && (p.ended.IsZero() || time.Since(p.ended) < grace-time.Second) {
			rules = append(rules, p.rules...)
		}
	}
	return slices.DeleteFunc(rules, func(r rule) bool { return !r.keeps(h) })
}
