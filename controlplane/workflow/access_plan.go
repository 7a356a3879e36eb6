package workflow

import (
	"cmp"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"

	"connectrpc.com/connect"
	"google.golang.org/protobuf/proto"

	"tarn/internal/cause"
	"tarn/internal/display"
	"tarn/internal/extraspec"
	tarnv1 "tarn/proto/tarn/v1"
)

// accessComparison compares the ways to datasets with the access that a request asks for.
type accessComparison struct {
	ways   *tarnv1.Ways
	wanted wantedAccess
	// ofType are the extra specs of the share's type.
	ofType map[string]string
}

func (c accessComparison) plan() *tarnv1.AccessPlan {
	out := &tarnv1.AccessPlan{Later: c.grants("")}
	for _, e := range c.ways.GetExports() {
		switch {
		case c.endsByItself(e):
			out.Ending = append(out.Ending, e)
		case c.ways.GetKernelServer() || isOwnProperty(e):
			out.ToRemove = append(out.ToRemove, e)
		default:
			out.Staying = append(out.Staying, e)
		}
	}
	before, datasets := todayOf(slices.Concat(out.GetEnding(), out.GetToRemove())), slices.Concat(c.ways.GetMembers(), c.ways.GetWaiting())
	out.Changes = c.changes(before, todayOf(slices.DeleteFunc(slices.Clone(out.GetToRemove()), mustGo)))
	if out.Unsupported = before.unsupported(datasets); len(out.GetUnsupported()) == 0 {
		ofType := c.mappingWith(nil)
		out.Keep = before.keep(c.wanted.root, datasets, mapping{ofType.GetSquash(), fmt.Sprint(ofType.GetAnonuid()), fmt.Sprint(ofType.GetAnongid())})
		out.Keep = c.againstInheritance(out.GetKeep(), datasets)
	}
	return out
}

// againstInheritance completes entries that name only what differs from the top dataset. A dataset would inherit the entry
// of one above it, so it gets the values of the top one by name.
func (c accessComparison) againstInheritance(entries []*tarnv1.ClientAccess, datasets []string) []*tarnv1.ClientAccess {
	if len(entries) == 0 {
		return nil
	}
	w := accessOf(&tarnv1.ReplicateDatasetRequest{Dataset: c.wanted.root, Recursive: true, Access: entries})
	top := c.mappingWith(w.groupSpecs())
	for _, name := range slices.Sorted(slices.Values(datasets)) {
		own := cmp.Or(w.named[name], &tarnv1.ClientAccess{Dataset: name})
		if inherited := w.clientsOf(name); inherited != nil && inherited != w.all && inherited != own {
			own.Allow, own.AllowRo, own.NoClients = w.all.GetAllow(), w.all.GetAllowRo(), !hasClients(w.all)
		}
		gets := c.mappingWith(w.mappingSpecs(name))
		if own.GetSquash() == "" && gets.GetSquash() != top.GetSquash() {
			own.Squash = top.GetSquash()
		}
		if own.GetAnonuid() == "" && gets.GetAnonuid() != top.GetAnonuid() {
			own.Anonuid = fmt.Sprint(top.GetAnonuid())
		}
		if own.GetAnongid() == "" && gets.GetAnongid() != top.GetAnongid() {
			own.Anongid = fmt.Sprint(top.GetAnongid())
		}
		if w.named[name] == nil && (namesClients(own) || len(specsOf(own)) > 0) {
			w.named[name] = own
		}
	}
	return w.entries()
}

// isOwnProperty reports whether an export comes from sharenfs or sharesmb of a dataset in the tree.
func isOwnProperty(e *tarnv1.ForeignExport) bool {
	return e.GetHolder() != "" && e.GetReach() != tarnv1.ExportReach_EXPORT_REACH_CROSSMNT
}

// mustGo reports whether an export of AccessPlan.to_remove prevents the adoption. The others only keep their datasets
// from joining.
func mustGo(e *tarnv1.ForeignExport) bool { return !isOwnProperty(e) }

// endsByItself reports whether an export is a property of the top dataset, which its adoption switches off.
func (c accessComparison) endsByItself(e *tarnv1.ForeignExport) bool {
	return isOwnProperty(e) && e.GetHolder() == c.wanted.root && slices.Contains(c.ways.GetMembers(), c.wanted.root)
}

// changes lists the datasets whose access differs, those with the same change together. remaining is the access to the
// datasets that do not join yet.
func (c accessComparison) changes(before, remaining today) (all []*tarnv1.AccessChange) {
	byText := map[string]*tarnv1.AccessChange{}
	for i, name := range slices.Concat(c.ways.GetMembers(), c.ways.GetWaiting()) {
		change := &tarnv1.AccessChange{Before: before.grants(name), After: c.grants(name)}
		same := sameAccess(before.rules(name), change.GetAfter()) && !slices.ContainsFunc(change.GetBefore(), isBeyondRules)
		if i >= len(c.ways.GetMembers()) {
			change.After = remaining.grants(name)
			same = len(change.GetAfter()) == len(change.GetBefore())
		}
		if same {
			continue
		}
		key := grantsText(change.GetBefore()) + "\n" + grantsText(change.GetAfter())
		if byText[key] == nil {
			byText[key], all = change, append(all, change)
		}
		byText[key].Datasets = append(byText[key].Datasets, name)
	}
	return all
}

func isBeyondRules(g *tarnv1.ClientGrant) bool {
	return g.GetClient() == "" || g.GetUnsupported() != ""
}

func grantsText(grants []*tarnv1.ClientGrant) string {
	var texts []string
	for _, g := range grants {
		texts = append(texts, display.Grant(g))
	}
	return strings.Join(texts, ", ")
}

func sameAccess(before map[netip.Prefix]*tarnv1.ClientGrant, after []*tarnv1.ClientGrant) bool {
	rules := map[netip.Prefix]*tarnv1.ClientGrant{}
	for _, g := range after {
		rules[prefixOf(g.GetClient())] = g
	}
	return maps.EqualFunc(before, rules, func(a, b *tarnv1.ClientGrant) bool {
		return a.GetReadOnly() == b.GetReadOnly() && a.GetAnyPort() == b.GetAnyPort() && mappingOf(a) == mappingOf(b)
	})
}

// grants returns the access that a dataset gets; for "", one that joins later.
func (c accessComparison) grants(dataset string) (all []*tarnv1.ClientGrant) {
	specs, clients := c.wanted.mappingSpecs(dataset), c.wanted.clientsOf(dataset)
	if !namesClients(c.wanted.named[dataset]) && dataset != c.wanted.root && !extraspec.InheritsRules(c.ofType) {
		return nil
	}
	for i, client := range slices.Concat(clients.GetAllow(), clients.GetAllowRo()) {
		g := c.mappingWith(specs)
		g.Client, g.ReadOnly, g.AnyPort = client, i >= len(clients.GetAllow()), c.ways.GetAnyPort()
		all = append(all, g)
	}
	return all
}

// mappingWith returns a grant that has only the mapping of a share with its own extra specs.
func (c accessComparison) mappingWith(own map[string]string) *tarnv1.ClientGrant {
	specs := map[string]string{}
	maps.Copy(specs, c.ofType)
	maps.Copy(specs, own)
	g := &tarnv1.ClientGrant{Squash: cmp.Or(specs[extraspec.SquashKey], "root")}
	g.Anonuid, g.Anongid = extraspec.Anonymous(specs)
	return g
}

// planAccess adds the comparison of access to a plan. A refusal has the plan as a detail.
func (r *replication) planAccess(plan *tarnv1.ReplicatePlan, ofType map[string]string) error {
	if r.req.GetBackup() {
		return nil
	}
	c := accessComparison{plan.GetPreview().GetFinding().GetWays(), accessOf(r.req), ofType}
	plan.Access = c.plan()
	err := r.accessObstacle(plan, c)
	if rpc, ok := err.(*connect.Error); ok {
		if detail, unfit := connect.NewErrorDetail(accessPart(plan)); unfit == nil {
			rpc.AddDetail(detail)
		}
	}
	return err
}

// accessPart returns the parts of a plan that explain a refusal. The details of an error may travel in a header.
func accessPart(plan *tarnv1.ReplicatePlan) *tarnv1.ReplicatePlan {
	ways := proto.CloneOf(plan.GetPreview().GetFinding().GetWays())
	if ways != nil {
		ways.Exports, ways.Members = nil, nil
	}
	return &tarnv1.ReplicatePlan{Access: plan.GetAccess(), Preview: &tarnv1.ManagePreview{Finding: &tarnv1.ManageFinding{Ways: ways}}}
}

// accessObstacle returns the reason why the adoption would change a client's access in a way that the request cannot
// have meant, or nil.
func (r *replication) accessObstacle(plan *tarnv1.ReplicatePlan, c accessComparison) error {
	const asBackup = "--backup copies the datasets and leaves their exports alone, but is never promoted"
	found, access, host := plan.GetPreview().GetFinding(), plan.GetAccess(), r.from.GetName()
	removing := slices.DeleteFunc(slices.Concat(access.GetEnding(), access.GetToRemove()), func(e *tarnv1.ForeignExport) bool {
		return !mustGo(e) && !c.endsByItself(e)
	})
	unsupported := todayOf(removing).unsupported(slices.Concat(c.ways.GetMembers(), c.ways.GetWaiting()))
	saysNothing := !slices.ContainsFunc(c.wanted.entries(), namesClients)
	switch fstab := slices.IndexFunc(c.ways.GetEarlyMounts(), (*tarnv1.EarlyMount).GetStopsBoot); {
	case saysNothing && slices.Contains(found.GetSwitchedOff(), "sharenfs") && !found.GetOnlyExports() && len(unsupported) == 0:
		return refuse(connect.CodeInvalidArgument, "%s has NFS clients by sharenfs, which is switched off", r.req.GetDataset()).next("name them with --allow PREFIX")
	case len(unsupported) > 0:
		return refused(cause.Unsupported, "%s: tarn's access rules have no equivalent for %s", host, strings.Join(unsupported, "; ")).
			next("end those exports yourself, and name their clients with --allow. Or: %s", asBackup)
	case found.GetOnlyExports():
		return refused(cause.InUse, "%s: %s", host, found.GetObstacle()).next("end the exports of the datasets, and name their clients with --allow and --allow-ro")
	case fstab >= 0:
		return refused(cause.InUse, "%s would not boot: %s", host, display.EarlyMount(c.ways.GetEarlyMounts()[fstab])).
			next("%s, and repeat the command", display.EarlyMountRemedy(c.ways.GetEarlyMounts()[fstab]))
	}
	return c.checkNamed()
}

// checkNamed refuses a request that names a dataset which does not become a member.
func (c accessComparison) checkNamed() error {
	members := map[string]bool{}
	for _, name := range c.ways.GetMembers() {
		members[name] = true
	}
	for _, name := range slices.Sorted(maps.Keys(c.wanted.named)) {
		switch {
		case c.ways == nil || members[name]:
		case slices.Contains(c.ways.GetWaiting(), name):
			return refused(cause.InUse, "%s does not become a member while ZFS exports it", name).next("switch its sharenfs and sharesmb off, and repeat the command")
		default:
			return refuse(connect.CodeInvalidArgument, "%s does not become a member of the tree", name).next("name only members before the = of --allow and the like")
		}
	}
	return nil
}
