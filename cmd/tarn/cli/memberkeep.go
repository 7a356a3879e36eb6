package cli

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"

	"tarn/cmd/tarn/command"
	"tarn/internal/display"
	"tarn/internal/extraspec"
	tarnv1 "tarn/proto/tarn/v1"
)

// checkMember refuses --keep group for a share that is no member.
func checkMember(s *tarnv1.Share) error {
	if s.GetMemberName() == "" {
		return usage("--keep %s is for a member of a group, and %s is none", groupKeep, command.Printable(nameOf(s))).next("give a policy, such as 30d:1d")
	}
	return nil
}

// keepOfGroup returns the own policy of the group's replica on the pool of a member's replica r, or "".
func (a *app) keepOfGroup(ctx context.Context, member *tarnv1.Share, r *tarnv1.Replica) (string, error) {
	if err := checkMember(member); err != nil {
		return "", err
	}
	all, err := a.replicas(ctx, &tarnv1.ListReplicasRequest{ShareId: member.GetGroupId()})
	return replicaAt(all, r.GetHost()).GetKeep(), err
}

// followGroup turns --keep group into the reset of a member's policy.
func (a *app) followGroup(ctx context.Context, req *tarnv1.SetShareSpecsRequest) error {
	if !strings.EqualFold(req.GetExtraSpecs()[extraspec.KeepKey], groupKeep) {
		return nil
	}
	delete(req.ExtraSpecs, extraspec.KeepKey)
	req.ResetKeys = append(req.ResetKeys, extraspec.KeepKey)
	s, err := a.share(ctx, req.GetId())
	if err != nil {
		return err
	}
	return checkMember(s)
}

func keepText(policy string) string { return cmp.Or(policy, extraspec.KeepNone) }

// ownPolicies returns a line for each policy that some members have of their own on one pool.
func ownPolicies(h *tarnv1.ReplicaHistory) (lines []string) {
	members := map[string][]string{}
	for _, p := range h.GetMemberPolicies() {
		members[keepText(p.GetKeep())] = append(members[keepText(p.GetKeep())], p.GetName())
	}
	for _, policy := range slices.Sorted(maps.Keys(members)) {
		lines = append(lines, "own policy of "+command.SomeOf(members[policy])+": "+policy)
	}
	return lines
}

// printMemberPolicies prints each policy that a member has of its own, and where.
func printMemberPolicies(w io.Writer, group *tarnv1.Share) {
	places := map[string][]string{}
	for _, h := range group.GetHistories() {
		for _, p := range h.GetMemberPolicies() {
			line := command.Printable(p.GetName()) + " keeps " + keepText(p.GetKeep())
			places[line] = append(places[line], display.PlaceAmong(h, group.GetHistories()))
		}
	}
	for _, line := range slices.Sorted(maps.Keys(places)) {
		fmt.Fprintf(w, "own policy: %s on %s\n", line, strings.Join(places[line], ", "))
	}
}

// printMembersBeside prints the effect of a new policy of the group's replica r on each member that has its own. policy
// is "" if r is to follow its share.
func (a *app) printMembersBeside(group *tarnv1.Share, r *tarnv1.Replica, policy string) {
	for _, h := range group.GetHistories() {
		for _, p := range h.GetMemberPolicies() {
			switch name, place := command.Printable(p.GetName()), display.PlaceAmong(h, group.GetHistories()); {
			case h.GetReplicaId() != r.GetId() || !p.GetOfReplica() && policy == "":
			case !p.GetOfReplica():
				fmt.Fprintf(a.stderr, "on %s this replaces the own policy of %s; `tarn replica set %s --keep %s` brings that back within a day\n",
					place, name, shellWord(name+"/"+place), cmp.Or(p.GetKeep(), "none"))
			case p.GetReplaceable():
				fmt.Fprintf(a.stderr, "%s loses its own policy %s, since not all control-plane nodes are upgraded\n",
					name, keepText(p.GetKeep()))
			default:
				a.printOwnOfReplica(p, place)
			}
		}
	}
}

func (a *app) printOwnOfReplica(p *tarnv1.MemberPolicy, place string) {
	name := command.Printable(p.GetName())
	fmt.Fprintf(a.stderr, "%s keeps its own policy %s on %s; `tarn replica set %s --keep %s` ends that\n",
		name, keepText(p.GetKeep()), place, shellWord(name+"/"+place), groupKeep)
}

// printUnaffectedReplicas names the replicas that do not follow a new policy of a member.
func (a *app) printUnaffectedReplicas(ctx context.Context, member *tarnv1.Share) {
	all, _ := a.replicas(ctx, &tarnv1.ListReplicasRequest{ShareId: member.GetId()}) // the policy is set all the same
	for _, r := range all {
		if place := display.PlaceAmong(r, all); r.GetKeep() != "" {
			fmt.Fprintf(a.stderr, "the copy on %s keeps its own policy %s; `tarn replica set %s --keep POLICY` changes that one\n",
				place, r.GetKeep(), shellWord(command.Printable(member.GetName())+"/"+place))
		}
	}
}

// printUnaffectedMembers names the members that do not follow a new policy of their group.
func (a *app) printUnaffectedMembers(ctx context.Context, s *tarnv1.Share) {
	group, _ := a.api.Shares.GetShare(ctx, &tarnv1.GetRequest{Id: s.GetId()})
	told := map[string]bool{}
	for _, h := range group.GetHistories() {
		for _, p := range h.GetMemberPolicies() {
			if name := command.Printable(p.GetName()); p.GetOfReplica() {
				a.printOwnOfReplica(p, display.PlaceAmong(h, group.GetHistories()))
			} else if !told[name] {
				told[name] = true
				fmt.Fprintf(a.stderr, "%s keeps its own policy %s; `tarn share set %s --keep %s` ends that\n", name, keepText(p.GetKeep()), shellWord(name), groupKeep)
			}
		}
	}
}
